//! Carries out the admin calls in bounded steps: checks each request, logs actions, and answers.

use std::sync::LazyLock;
use std::sync::mpsc::TryRecvError;

use prost::Message;
use ticketing_node::SECOND;
use ticketing_node::dispatcher::Mode;
use ticketing_node::logger::{Fields, Level, Logger, Value, readable};
use ticketing_table::constants_gen::KEY_BYTES_MAX;
use ticketing_table::table::Table;

use super::bookmarks::{Bookmarks, Place};
use super::messages_gen::{self as pb, Method, Role};
use super::request::Request;
use super::response::Response;
use super::walk::{Walk, scan};
use super::{Code, Refusal, answers};
use crate::backend::{Backend, SnapshotWaiter};
use crate::settings::as_written::for_shell;

pub const REASON_CHARS_MAX: usize = 200;
const COMMIT_TIMEOUT_NS: u64 = 5 * SECOND;
const LOG_WAIT_NS: u64 = 5 * SECOND;
const SNAPSHOT_TIMEOUT_NS: u64 = 120 * SECOND;
const NO_LEADER_YET: &str = "this node hasn't caught up with a leader since it started, so its \
                             backup could lack tickets; wait, or use another node. Use `recover` \
                             only if a majority of the nodes is lost for good";
const LOG_NOT_APPLIED: &str = "\
    this server hasn't applied its log since it started, so its backup could lack tickets; \
    try again, or see the server's log";

/// Tells this process from the one before a restart.
static RUN_ID: LazyLock<u64> = LazyLock::new(|| {
    let random = ring::rand::generate(&ring::rand::SystemRandom::new());
    u64::from_ne_bytes(random.expect("the system has no random numbers").expose())
});

/// The server that a call acts on, just after its core has ended a turn.
pub struct Host<'a, C> {
    pub core: &'a mut C,
    pub log: &'a Logger,
    pub now: u64,
    pub uptime_ns: u64,
    pub loop_lag_ns: u64,
    /// `Drain` sets this, and the driver must then shut down as it does after SIGTERM.
    pub is_stop_asked: &'a mut bool,
}

pub enum Progress {
    /// The next step is due after the next turn, which must begin by this time.
    Pending(u64),
    Done(Response),
}

pub struct Call {
    request: Request,
    state: State,
    /// The node's latest snapshot at the previous step.
    snapshot_index: u64,
    bookmarks: Bookmarks,
}

enum State {
    New,
    AwaitingLog {
        until_ns: u64,
    },
    Status {
        cursor: u32,
        longest_queue: usize,
    },
    Tickets(Walk<pb::Ticket>),
    Waiters(Walk<pb::Waiter>),
    Releasing {
        key: Vec<u8>,
        before: pb::Ticket,
        until_ns: u64,
    },
    /// The response waits for a turn, in which the node sends what the transfer needs.
    Transferring(pb::AppliedState),
    Snapshot {
        before: pb::AppliedState,
        behind: String,
        file: SnapshotWaiter,
        until_ns: u64,
    },
}

impl Call {
    pub fn new(request: Request, bookmarks: Bookmarks) -> Self {
        Call {
            request,
            state: State::New,
            snapshot_index: 0,
            bookmarks,
        }
    }

    /// Do a bounded amount of work. A call that is done must not be stepped again.
    pub fn step(&mut self, host: &mut Host<impl Backend>) -> Progress {
        self.try_step(host).unwrap_or_else(|refusal| {
            Progress::Done(Response::refusal(&refusal, self.request.is_stream))
        })
    }

    /// Like `step`, but a refusal is an error instead of a response.
    pub fn try_step(&mut self, host: &mut Host<impl Backend>) -> Result<Progress, Refusal> {
        let latest = host.core.log_indexes().snapshot;
        let has_new_snapshot = self.snapshot_index != latest;
        self.snapshot_index = latest;
        match self.state {
            State::New if self.needs_log(host) => {
                let until_ns = host.now + LOG_WAIT_NS;
                self.state = State::AwaitingLog { until_ns };
                Ok(Progress::Pending(until_ns))
            }
            State::AwaitingLog { until_ns } if host.now < until_ns && self.needs_log(host) => {
                Ok(Progress::Pending(until_ns))
            }
            State::New | State::AwaitingLog { .. } => self.begin(host),
            // A snapshot from the leader replaces the table, and gives its items other numbers.
            State::Tickets(_) | State::Waiters(_) if has_new_snapshot => self.begin(host),
            _ => self.resume(host),
        }
    }

    /// Return whether the call should wait for a server that has just started. A leader is ready
    /// once it takes requests, but its lock table lacks the tickets in its log until its first
    /// commit.
    fn needs_log(&self, host: &Host<impl Backend>) -> bool {
        let uses_table = matches!(
            self.request.method,
            Method::ListTickets | Method::ListWaiters | Method::ForceRelease | Method::TakeSnapshot
        );
        uses_table && !host.core.has_been_current() && host.core.not_ready(host.now).is_none()
    }

    fn decode<T: Message + Default>(&self) -> Result<T, Refusal> {
        T::decode(self.request.message()?)
            .map_err(|error| Code::InvalidArgument.because(error.to_string()))
    }

    fn log(&self, host: &Host<impl Backend>, call: &str, more: Fields, reason: &str) {
        let mut fields = vec![
            ("call", Value::text(call)),
            ("caller", Value::text(&self.request.caller)),
        ];
        fields.extend(
            more.into_iter()
                .chain((!reason.is_empty()).then(|| ("reason", Value::text(reason)))),
        );
        host.log.always(Level::Info, "admin_call", "", fields);
    }

    fn begin(&mut self, host: &mut Host<impl Backend>) -> Result<Progress, Refusal> {
        let table = host.core.view().table();
        self.state = match self.request.method {
            Method::Status => {
                let pb::StatusRequest {} = self.decode()?;
                State::Status {
                    cursor: 0,
                    longest_queue: 0,
                }
            }
            Method::ListTickets => {
                let pb::ListTicketsRequest {
                    key,
                    after,
                    limit,
                    prefix,
                    stuck,
                } = self.decode()?;
                if !key.is_empty() && !prefix.is_empty() {
                    return Err(Code::InvalidArgument.because("give a key or a prefix, not both"));
                }
                if stuck && !(key.is_empty() && prefix.is_empty()) {
                    let text = "stuck can't be combined with a key or a prefix";
                    return Err(Code::InvalidArgument.because(text));
                }
                let mut walk = Walk::new(checked_key(key)?, after, table.last_token, limit);
                walk.prefix = checked_key(prefix)?;
                walk.only_stuck = stuck;
                expect_current(host)?;
                self.use_bookmark(&mut walk, table.tickets.len());
                State::Tickets(walk)
            }
            Method::ListWaiters => {
                let pb::ListWaitersRequest { key, after, limit } = self.decode()?;
                let newest = table.next_join.saturating_sub(1);
                let mut walk = Walk::new(checked_key(key)?, after, newest, limit);
                expect_current(host)?;
                self.use_bookmark(&mut walk, table.waiters.len());
                State::Waiters(walk)
            }
            Method::ForceRelease => self.force_release(host)?,
            Method::TransferLead => self.transfer_lead(host)?,
            Method::TakeSnapshot => self.take_snapshot(host)?,
            Method::Drain => {
                let pb::DrainRequest { reason } = self.decode()?;
                self.log(host, "drain", Vec::new(), checked_reason(&reason)?);
                *host.is_stop_asked = true;
                return Ok(done(pb::DrainResponse {
                    state: Some(host.state()),
                }));
            }
        };
        Ok(Progress::Pending(host.now))
    }

    /// Return where a walk stands, or None if it needs no scan, and so no bookmark.
    fn place<T>(&self, walk: &Walk<T>) -> Option<Place> {
        (walk.key.is_empty() && !walk.only_stuck).then(|| Place {
            method: self.request.method,
            prefix: walk.prefix.clone(),
            after: walk.after,
            snapshot_index: self.snapshot_index,
        })
    }

    fn use_bookmark<T: Message>(&self, walk: &mut Walk<T>, items_in_table: usize) {
        if let Some(place) = self.place(walk)
            && let Some(rest) = self.bookmarks.take(&place)
        {
            walk.follow(rest, items_in_table);
        }
    }

    /// Keep what a finished listing has found beyond its page.
    fn leave_bookmark(&mut self, now: u64) {
        let (place, rest) = match std::mem::replace(&mut self.state, State::New) {
            State::Tickets(walk) => (self.place(&walk), walk.rest),
            State::Waiters(walk) => (self.place(&walk), walk.rest),
            _ => return,
        };
        if let Some(place) = place.filter(|_| !rest.is_empty()) {
            self.bookmarks.keep(place, rest, now);
        }
    }

    fn force_release(&self, host: &mut Host<impl Backend>) -> Result<State, Refusal> {
        let pb::ForceReleaseRequest { key, token, reason } = self.decode()?;
        let key = checked_key(key)?;
        let reason = checked_reason(&reason)?;
        if key.is_empty() {
            return Err(
                Code::InvalidArgument.because("the key is empty; give one of the ticket's keys")
            );
        }
        expect_leader(&host.state(), "end tickets")?;
        expect_current(host)?;
        let table = host.core.view().table();
        let number =
            holder(table, &key, token).ok_or_else(|| no_such_ticket(table, &key, token.into()))?;
        let before = answers::ticket(host.core, number, host.now);
        self.log(
            host,
            "force_release",
            vec![
                ("key", Value::Text(key.clone())),
                ("token", Value::plain(token)),
            ],
            reason,
        );
        if !host.core.dispatcher().mode.force_release(&key, token) {
            return Err(
                Code::Aborted.because(format!("the node can't do this now; {}", look(&key)))
            );
        }
        Ok(State::Releasing {
            key,
            before,
            until_ns: host.now + COMMIT_TIMEOUT_NS,
        })
    }

    fn transfer_lead(&self, host: &mut Host<impl Backend>) -> Result<State, Refusal> {
        let pb::TransferLeadRequest { slot, reason } = self.decode()?;
        let reason = checked_reason(&reason)?;
        let state = host.state();
        if state.mode() != pb::Mode::Cluster {
            return Err(Code::FailedPrecondition.because("this server doesn't belong to a cluster"));
        }
        expect_leader(&state, "transfer leadership")?;
        let has_begun = match slot.map(u8::try_from).transpose() {
            Ok(slot) => host.core.transfer(slot, host.now),
            Err(_) => false,
        };
        if !has_begun {
            let who_can = slot.map_or("no other node can".into(), |slot| {
                format!("slot {slot} can't")
            });
            return Err(Code::FailedPrecondition.because(format!(
                "{who_can} become the leader now, because only a connected voter can; see: \
                 ticketing-admin status"
            )));
        }
        self.log(
            host,
            "transfer_lead",
            vec![("slot", slot.map_or(Value::Null, Value::plain))],
            reason,
        );
        Ok(State::Transferring(state))
    }

    fn take_snapshot(&self, host: &mut Host<impl Backend>) -> Result<State, Refusal> {
        let pb::TakeSnapshotRequest {} = self.decode()?;
        // Report the state from before the snapshot, because later changes may be missing from it.
        let before = host.state();
        let behind = host.core.why_behind().unwrap_or_default().into();
        if !host.core.has_been_current() {
            let is_alone = before.role() == Role::Alone;
            return Err(Code::Aborted.because(if is_alone {
                LOG_NOT_APPLIED
            } else {
                NO_LEADER_YET
            }));
        }
        let Some(file) = host.core.snapshot_now() else {
            let text = "there are no backups in memory mode; start the server with --data-dir";
            return Err(Code::FailedPrecondition.because(text));
        };
        self.log(host, "take_snapshot", Vec::new(), "");
        Ok(State::Snapshot {
            before,
            behind,
            file,
            until_ns: host.now + SNAPSHOT_TIMEOUT_NS,
        })
    }

    fn resume(&mut self, host: &Host<impl Backend>) -> Result<Progress, Refusal> {
        let table = host.core.view().table();
        let ticket = |number| answers::ticket(host.core, number, host.now);
        let waiter = |number| answers::waiter(host.core, number, host.now);
        let answer = match &mut self.state {
            State::New | State::AwaitingLog { .. } => None,
            State::Status {
                cursor,
                longest_queue,
            } => {
                let next = scan(&table.queues, *cursor, |_, queue| {
                    *longest_queue = queue.len().max(*longest_queue)
                });
                *cursor = next.unwrap_or(0);
                next.is_none().then(|| done(host.status(*longest_queue)))
            }
            State::Tickets(walk) => walk.tickets(table, ticket).map(|(tickets, next_after)| {
                done(pb::ListTicketsResponse {
                    state: Some(host.state()),
                    tickets,
                    next_after,
                    newest: Some(walk.newest),
                    run_id: *RUN_ID,
                })
            }),
            State::Waiters(walk) => walk.waiters(table, waiter).map(|(waiters, next_after)| {
                done(pb::ListWaitersResponse {
                    state: Some(host.state()),
                    waiters,
                    next_after,
                    newest: Some(walk.newest),
                    run_id: *RUN_ID,
                })
            }),
            State::Releasing { key, before, .. } if holder(table, key, before.token).is_none() => {
                Some(done(pb::ForceReleaseResponse {
                    state: Some(host.state()),
                    released: Some(before.clone()),
                }))
            }
            State::Releasing { until_ns, .. } if host.now < *until_ns => {
                Some(Progress::Pending(*until_ns))
            }
            State::Releasing { key, .. } => {
                let seconds = COMMIT_TIMEOUT_NS / SECOND;
                let look = look(key);
                let text = format!(
                    "the release was not committed within {seconds} s, but may still take \
                     effect; {look}"
                );
                return Err(Code::Aborted.because(text));
            }
            State::Transferring(state) => Some(done(pb::TransferLeadResponse {
                state: Some(state.clone()),
            })),
            State::Snapshot {
                before,
                behind,
                file,
                until_ns,
            } => match file.try_recv() {
                Ok(Ok(file)) => Some(Progress::Done(Response::backup(
                    before.clone(),
                    behind.clone(),
                    file,
                ))),
                Ok(Err(why)) => {
                    return Err(Code::Aborted.because(format!("{why}; see the server's log")));
                }
                Err(TryRecvError::Empty) if host.now < *until_ns => {
                    Some(Progress::Pending(*until_ns))
                }
                Err(_) => {
                    return Err(
                        Code::Aborted.because("the snapshot took too long; see the server's log")
                    );
                }
            },
        };
        if let Some(Progress::Done(_)) = answer {
            self.leave_bookmark(host.now);
        }
        Ok(answer.unwrap_or(Progress::Pending(host.now)))
    }
}

fn done(message: impl Message) -> Progress {
    Progress::Done(Response::message(&message))
}

/// Refuse if the lock table may lack tickets from before the node's start.
fn expect_current(host: &Host<impl Backend>) -> Result<(), Refusal> {
    if host.core.has_been_current() {
        return Ok(());
    }
    Err(Code::Aborted.because(match host.state().role() {
        Role::Alone => {
            "this server hasn't applied its log since it started, so it may not know all tickets \
             and waiters; try again, or see the server's log"
        }
        _ => {
            "this node hasn't caught up with a leader since it started, so it may not know all \
             tickets and waiters; wait, or use another node"
        }
    }))
}

fn expect_leader(state: &pb::AppliedState, what: &str) -> Result<(), Refusal> {
    let role = match state.role() {
        Role::Alone | Role::Leader => return Ok(()),
        Role::Learner => "learner",
        Role::Candidate => "candidate",
        _ => "follower",
    };
    Err(
        Code::FailedPrecondition.because(match state.leader.as_str() {
            "" => {
                format!("only the leader can {what}, and there is none now; try again in a second")
            }
            leader => format!(
                "only the leader can {what}, and this node is a {role}; do this on the leader's \
                 machine, which clients reach at {leader}, or set --address to that node"
            ),
        }),
    )
}

fn checked_key(key: Vec<u8>) -> Result<Vec<u8>, Refusal> {
    if key.len() > KEY_BYTES_MAX {
        let text = format!(
            "a key can have at most {KEY_BYTES_MAX} bytes (got {})",
            key.len()
        );
        return Err(Code::InvalidArgument.because(text));
    }
    Ok(key)
}

fn checked_reason(reason: &str) -> Result<&str, Refusal> {
    match reason.chars().count() {
        ..=REASON_CHARS_MAX => Ok(reason.trim()),
        count => Err(Code::InvalidArgument.because(format!(
            "a reason can have at most {REASON_CHARS_MAX} characters (got {count})"
        ))),
    }
}

/// Return the number of the ticket that has this key and token.
fn holder(table: &Table, key: &[u8], token: u64) -> Option<u32> {
    let (_, mut holders) = table.holders_of(table.keys.find(key), token.checked_sub(1)?);
    holders
        .next()
        .filter(|&number| table.tickets[number].token == token)
}

pub fn no_such_ticket(table: &Table, key: &[u8], token: i128) -> Refusal {
    let (count, mut holders) = table.holders_of(table.keys.find(key), 0);
    let name = readable(key);
    let look = look(key);
    let held = match holders.next() {
        None => {
            let text =
                format!("nobody holds the key {name}, or it lacks the client's key prefix; {look}");
            return Code::NotFound.because(text);
        }
        Some(only) if count == 1 => format!(
            "is held with token {}, not {token}",
            table.tickets[only].token
        ),
        Some(_) if token != 0 => format!("has {count} holders, but none with token {token}"),
        Some(_) => {
            let text = format!(
                "the key {name} has {count} holders, so give the token of the one to release; \
                 {look}"
            );
            return Code::InvalidArgument.because(text);
        }
    };
    Code::NotFound.because(format!(
        "the key {name} {held}, so nothing was released; {look}"
    ))
}

fn look(key: &[u8]) -> String {
    format!(
        "see: ticketing-admin tickets --key {}",
        for_shell(readable(key).as_ref())
    )
}
