//! The queue of requests that have not been added to the log yet. It gives all clients fair access.
//!
//! No client has to wait for another's whole backlog, because each has a quota of every entry's
//! work budget. Requests of different clients may thus be reordered. Those of one client stay in
//! order, even if it reconnects.

use std::collections::{HashMap, HashSet, VecDeque};

use ticketing_table::batch::{FRAMES, RUN_BYTES};
use ticketing_table::table::Table;
use ticketing_table::wire::{self, Command, Frame};

use super::entries::{BYTES_MAX, REQUESTS_MAX, SHARE_MAX};

/// Consecutive commands from one connection, in the form that a `BATCH` has.
pub struct TurnRun {
    /// The connection's number, or 0 for an operator's forced release.
    pub number: u64,
    /// The client's id, which stays the same when it reconnects.
    pub client: u64,
    /// `FRAMES` for a client's requests. The server adds `CONNECT`, `DETACH` and `FORCED` itself.
    pub kind: u8,
    pub body: Vec<u8>,
    /// The number of requests in `body`, without pings. A command of the server counts as one.
    pub requests: usize,
}

impl TurnRun {
    fn size(&self) -> usize {
        RUN_BYTES + self.body.len()
    }

    /// Return the requests in a run of `FRAMES`, each with its place in `body`.
    pub fn commands(&self) -> impl Iterator<Item = (Command, std::ops::Range<usize>)> {
        let mut at = 0;
        std::iter::from_fn(move || {
            loop {
                match wire::frame(&self.body, at, self.body.len(), true) {
                    Frame::Request(command, length) => {
                        at += length;
                        return Some((command, at - length..at));
                    }
                    Frame::Ping(_) => at += wire::PING_FRAME,
                    Frame::Incomplete | Frame::Invalid => return None,
                }
            }
        })
    }

    /// Remove the requests that `is_refused` chooses from a run of `FRAMES`, and return them.
    pub fn take_refused(&mut self, is_refused: impl Fn(&Command, &[u8]) -> bool) -> Vec<Command> {
        let (refused, kept): (Vec<_>, Vec<_>) = self
            .commands()
            .partition(|(command, _)| is_refused(command, &self.body));
        self.requests = kept.len();
        self.body = kept
            .into_iter()
            .flat_map(|(_, place)| &self.body[place])
            .copied()
            .collect();
        refused.into_iter().map(|(command, _)| command).collect()
    }

    /// Keep the first `requests`, which must be fewer than all, and return the others.
    fn cut(&mut self, requests: usize) -> TurnRun {
        let (_, last) = self.commands().nth(requests - 1).expect("more requests");
        let rest = TurnRun {
            body: self.body.split_off(last.end),
            requests: self.requests - requests,
            ..*self
        };
        self.requests = requests;
        rest
    }
}

/// Return the payload of a `BATCH` entry.
pub fn encode(runs: &[TurnRun]) -> Vec<u8> {
    let mut payload = Vec::with_capacity(runs.iter().map(TurnRun::size).sum());
    for run in runs {
        payload.extend(run.number.to_be_bytes());
        payload.push(run.kind);
        payload.extend((run.body.len() as u32).to_be_bytes());
        payload.extend_from_slice(&run.body);
    }
    payload
}

pub struct TurnQueue {
    /// The number of queued requests.
    pub requests: usize,
    /// The bytes that the queued runs would take in an entry.
    pub size: usize,
    /// The work budget of one entry.
    pub work_max: usize,
    runs: VecDeque<TurnRun>,
    /// The number of each client's requests that have not been applied yet, from all its
    /// connections.
    outstanding: HashMap<u64, usize>,
    /// The clients that used up their quota in entries that are not applied yet, with their
    /// requests there.
    busy: HashMap<u64, usize>,
    /// A scratch buffer for parsing, kept to avoid allocations.
    commands: Vec<Command>,
}

impl TurnQueue {
    pub fn new(work_max: usize) -> Self {
        TurnQueue {
            requests: 0,
            size: 0,
            work_max,
            runs: VecDeque::new(),
            outstanding: HashMap::new(),
            busy: HashMap::new(),
            commands: Vec::new(),
        }
    }

    pub fn is_full(&self) -> bool {
        self.requests >= REQUESTS_MAX || self.size >= BYTES_MAX
    }

    pub fn is_half_full(&self) -> bool {
        self.requests >= REQUESTS_MAX / 2 || self.size >= BYTES_MAX / 2
    }

    /// Whether every queued request is from a client that already has its quota in flight.
    pub fn has_only_busy_clients(&self) -> bool {
        !self.busy.is_empty()
            && self
                .runs
                .iter()
                .all(|run| self.busy.contains_key(&run.client))
    }

    pub fn add(&mut self, run: TurnRun) {
        *self.outstanding.entry(run.client).or_default() += run.requests;
        self.requests += run.requests;
        self.size += run.size();
        self.runs.push_back(run);
    }

    /// Empty the queue, and return its runs.
    pub fn clear(&mut self) -> Vec<TurnRun> {
        let runs = self.take_all();
        self.applied(&runs);
        runs
    }

    fn take_all(&mut self) -> Vec<TurnRun> {
        self.requests = 0;
        self.size = 0;
        self.runs.drain(..).collect()
    }

    pub fn outstanding(&self, client: u64) -> usize {
        self.outstanding.get(&client).copied().unwrap_or(0)
    }

    /// Return the clients that have outstanding requests, in ascending order.
    pub fn clients(&self) -> Vec<u64> {
        let mut clients: Vec<u64> = self.outstanding.keys().copied().collect();
        clients.sort_unstable();
        clients
    }

    /// Reduce the clients' counts after runs are applied or dropped.
    pub fn applied(&mut self, runs: &[TurnRun]) {
        for run in runs {
            for counts in [&mut self.outstanding, &mut self.busy] {
                match counts.get_mut(&run.client) {
                    Some(count) if *count > run.requests => *count -= run.requests,
                    Some(_) => _ = counts.remove(&run.client),
                    None => {}
                }
            }
        }
    }

    /// Return how many of a run's requests fit into `budget`, and their cost. The last one may
    /// exceed it.
    fn fit_to_budget(
        commands: &mut Vec<Command>,
        table: &Table,
        run: &TurnRun,
        budget: usize,
    ) -> (usize, usize) {
        if run.kind != FRAMES {
            return (1, 1);
        }
        commands.clear();
        wire::read_frames(&run.body, 0, run.body.len(), true, commands);
        table.fit_to_budget(run.client, commands, &run.body, budget)
    }

    /// Dequeue the requests for the next entry, and return them with their total cost. Each client
    /// first gets its quota of the work budget, and the rest goes to the oldest requests.
    pub fn take(&mut self, table: &Table) -> (Vec<TurnRun>, usize) {
        if self.requests < SHARE_MAX && self.size < BYTES_MAX {
            // Usually, all requests together cost less than one client's quota.
            let cost = |run| Self::fit_to_budget(&mut self.commands, table, run, SHARE_MAX).1;
            let work = self.runs.iter().map(cost).sum();
            if work < SHARE_MAX {
                return (self.take_all(), work);
            }
        }
        let mut entry = Taken::default();
        let (spent, deferred) = self.take_shares(table, SHARE_MAX, &mut entry);
        if !deferred.is_empty() {
            // The sort is stable, so each client's requests stay in order.
            self.runs
                .make_contiguous()
                .sort_by_key(|run| deferred.contains(&run.client));
        }
        self.take_shares(table, self.work_max, &mut entry);
        for run in &entry.runs {
            self.requests -= run.requests;
            if entry.work >= SHARE_MAX
                && spent
                    .get(&run.client)
                    .is_some_and(|&spent| spent >= SHARE_MAX)
            {
                *self.busy.entry(run.client).or_default() += run.requests;
            }
        }
        self.size -= entry.size;
        (entry.runs, entry.work)
    }

    /// Add up to `share` of work from each client to `entry`. Return what each has spent, and the
    /// clients that had more.
    fn take_shares(
        &mut self,
        table: &Table,
        share: usize,
        entry: &mut Taken,
    ) -> (HashMap<u64, usize>, HashSet<u64>) {
        let mut budget = self.work_max.saturating_sub(entry.work);
        let mut spent = HashMap::new();
        let mut deferred = Vec::new();
        while budget > 0 && entry.size < BYTES_MAX {
            let Some(mut run) = self.runs.pop_front() else {
                break;
            };
            let spent = spent.entry(run.client).or_default();
            let quota = share.saturating_sub(*spent);
            if quota == 0 {
                deferred.push(run);
                continue;
            }
            let (count, cost) =
                Self::fit_to_budget(&mut self.commands, table, &run, quota.min(budget));
            // One request can cost more than the whole budget, and must leave some of it to other
            // clients.
            budget = budget.saturating_sub(cost.min(quota));
            entry.work += cost;
            *spent += cost;
            if count < run.requests {
                deferred.push(run.cut(count));
                self.size += RUN_BYTES;
                *spent = share;
            }
            entry.size += run.size();
            entry.runs.push(run);
        }
        let clients = deferred.iter().map(|run| run.client).collect();
        for run in deferred.into_iter().rev() {
            self.runs.push_front(run);
        }
        (spent, clients)
    }
}

/// The contents of the entry that is being filled, with their cost and their size in bytes.
#[derive(Default)]
struct Taken {
    runs: Vec<TurnRun>,
    work: usize,
    size: usize,
}
