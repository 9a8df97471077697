//! Refuses the requests that can't be logged, because the node doesn't lead or its log can't grow.

use ticketing_table::batch;
use ticketing_table::constants_gen::ERROR_NOT_SERVING;

use super::Serving;
use crate::cluster::turn_queue::TurnRun;
use crate::dispatcher::Dispatcher;
use crate::frames::Refusal;

const NOT_LEADING: &str = "this node does not lead; nothing was done";

impl<S> Dispatcher<S, Serving> {
    /// Record whether the log can't grow, and why. If so, a single server refuses requests,
    /// including those in `unsynced`, which were proposed but will never reach the disk.
    pub(in crate::cluster) fn set_full(
        &mut self,
        is_full: bool,
        cause: &str,
        unsynced: Vec<TurnRun>,
    ) {
        let refused_all = self.mode.refuses_all();
        self.mode.is_disk_full = is_full;
        if is_full {
            self.mode.full_cause = cause.into();
        }
        self.refuse_or_resume(refused_all, unsynced);
    }

    /// Begin or cease to refuse all requests although the log can grow.
    pub(in crate::cluster) fn set_only_ends_leases(&mut self, only_ends_leases: bool) {
        if only_ends_leases != self.mode.only_ends_leases {
            let refused_all = self.mode.refuses_all();
            self.mode.only_ends_leases = only_ends_leases;
            self.refuse_or_resume(refused_all, Vec::new());
        }
    }

    fn refuse_or_resume(&mut self, refused_all: bool, unsynced: Vec<TurnRun>) {
        // In a cluster, clients connect again when a request is refused.
        if refused_all && !self.mode.refuses_all() && self.mode.is_standalone {
            if self.is_draining {
                // The drain has closed its connections without waiting for these commands.
                self.mode.queue.clear();
            }
            for handle in self.client_handles() {
                let connection = &mut self.connections[handle];
                if !connection.served.serves && !connection.is_closing() {
                    self.mode.serve(connection);
                }
            }
        }
        if !self.mode.refuses_all() {
            return;
        }
        self.mode.queue.applied(&unsynced);
        for run in unsynced.into_iter().chain(self.mode.queue.clear()) {
            match self.handle_of(run.number) {
                _ if run.kind != batch::FRAMES => self.mode.queue.add(run),
                Some(handle) if !self.connections[handle].has_last_frame() => {
                    self.refuse_requests(handle, &run)
                }
                _ => {}
            }
        }
    }

    pub(super) fn refuse_requests(&mut self, handle: u32, run: &TurnRun) {
        let text = if self.mode.is_standalone || self.mode.only_ends_leases {
            format!("{}; nothing was done", self.mode.full_cause)
        } else {
            NOT_LEADING.into()
        };
        self.answer_with_error(
            handle,
            ERROR_NOT_SERVING,
            &text,
            run.commands().map(|(command, _)| command.request_id),
        );
    }

    pub(super) fn answer_with_error(
        &mut self,
        handle: u32,
        code: u8,
        text: &str,
        request_ids: impl IntoIterator<Item = u64>,
    ) {
        for request_id in request_ids {
            *self.counters.errors.entry(code).or_default() += 1;
            self.send(
                handle,
                &Refusal {
                    request_id,
                    ..Refusal::new(code, text)
                }
                .frame(),
            );
        }
    }
}
