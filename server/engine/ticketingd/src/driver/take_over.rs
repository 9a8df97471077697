//! Keeps a single server from granting the keys that the last server at its address has granted.

use std::time::Instant;

use ticketing_node::logger::{Level, Value};

use super::address_notes::{AddressNotes, OtherNote, TIMEOUT};
use super::core::Core;
use super::os::listener::Listener;
use super::os::signals::Signals;
use super::os::system::random;
use super::{EventLoop, Server};
use crate::failure::Failure;
use crate::settings::restarts::is_lasting;
use crate::settings::Settings;

const WHY_WAITING: &str = "the last server at this address had other data, and its keys may still \
                           be held";

impl<C: Core> Server<C>
where
    Server<C>: EventLoop,
{
    /// Wait for the notes of other data, and start keeping this server's own. Call it before the
    /// first turn. Return false if the server was told to stop during the wait.
    pub fn take_over(&mut self, settings: &Settings, signals: &Signals) -> Result<bool, Failure> {
        if settings.cluster.is_some() || !settings.listen.iter().any(is_lasting) || cfg!(not(unix))
        {
            return Ok(true);
        }
        let identity = match self.core.node() {
            Some(driver) => driver.node.settings.node_id,
            None => u64::from_be_bytes(random()),
        };
        let [bound, ..] = self.addresses();
        let notes = match AddressNotes::start(settings, &bound, identity) {
            Err(_) if !settings.waits_for_notes => return Ok(true),
            started => started?,
        };
        if settings.waits_for_notes {
            match notes.others.recv_timeout(TIMEOUT) {
                Ok(Some(other)) if !self.wait_for(&other, &notes, signals)? => {
                    return Ok(false);
                }
                Ok(_) => {}
                Err(_) => {
                    let text = "/tmp doesn't answer, so this server can't tell whether the last \
                                one at its address had other data";
                    self.log
                        .always(Level::Warning, "other_data", text, Vec::new());
                }
            }
        }
        self.notes = Some(notes);
        self.update_notes();
        Ok(true)
    }

    /// Serve only the HTTP and admin ports until the notes have ended. Clients queue in the kernel.
    fn wait_for(
        &mut self,
        other: &OtherNote,
        notes: &AddressNotes,
        signals: &Signals,
    ) -> Result<bool, Failure> {
        let left = other.ends.saturating_duration_since(Instant::now());
        let text = format!(
            "this server accepts no client for {:.0} s, because {WHY_WAITING}. The note names that \
             data; to use it, set --data-dir. If no key is held, delete the notes, or start with \
             --restart-grace 0",
            left.as_secs_f64()
        );
        let fields = vec![
            ("left_s", Value::seconds(left.as_nanos() as u64)),
            ("note", Value::text(&other.path.to_string_lossy())),
        ];
        self.log.always(Level::Warning, "other_data", &text, fields);
        let listeners = std::mem::take(&mut self.clients.listeners);
        self.set_waiting(Some(WHY_WAITING));
        let mut ends = Some(other.ends);
        while ends.is_some_and(|ends| Instant::now() < ends) {
            if signals.is_stop_asked() || self.is_stop_asked() {
                return Ok(false);
            }
            self.turn()?;
            if let Some(found) = notes.others.try_iter().last() {
                ends = found.map(|other| other.ends);
            }
        }
        self.set_waiting(None);
        self.clients.listeners = listeners;
        self.clients.listeners.iter_mut().for_each(Listener::retry);
        self.due_ns = 0;
        Ok(true)
    }

    fn set_waiting(&mut self, reason: Option<&'static str>) {
        if let Some(driver) = self.core.node() {
            driver.why_waiting = reason;
        }
    }
}

impl<C: Core> Server<C> {
    /// A client counts like a ticket, so the note precedes a grant and outlasts a release.
    pub(super) fn update_notes(&mut self) {
        let Some(notes) = &mut self.notes else {
            return;
        };
        if self.core.view().connections.len() > 0 {
            notes.set_in_use(true);
        } else if (self.core.node()).is_none_or(|node| node.is_new || !node.is_replaying()) {
            notes.set_in_use(self.core.view().table().tickets.len() > 0);
        }
    }

    /// Leave the notes only if keys may be held. Call it after the connections are closed.
    pub(super) fn close_notes(&mut self) {
        self.update_notes();
        if let Some(notes) = self.notes.take() {
            notes.close();
        }
    }
}
