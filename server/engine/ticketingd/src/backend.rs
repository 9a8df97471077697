//! What administration, the console, `/status` and the metrics may know of the server, and ask it
//! to do.

use std::sync::mpsc::Receiver;

use ticketing_node::cluster::comparisons::Comparisons;
use ticketing_node::cluster::redirects::Redirects;
use ticketing_node::cluster::status::ClusterStatus;
use ticketing_node::cluster::values::File;
use ticketing_node::dispatcher::{Connection, Dispatcher, Memory, MemoryDispatcher, Mode};
use ticketing_table::table::MS;

const US: u64 = MS / 1000;
const FSYNC_BOUNDS_US: [u64; 11] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 1_000_000,
];
const SNAPSHOT_BOUNDS_MS: [u64; 9] = [
    100, 500, 1_000, 2_500, 5_000, 10_000, 30_000, 60_000, 300_000,
];

/// Gets a snapshot's file, or the reason why none was made, at the end of some turn.
pub type SnapshotWaiter = Receiver<Result<File, String>>;

/// A server in any mode. The default methods describe memory mode.
pub trait Backend {
    type Socket;
    type Mode: Mode;

    fn view(&self) -> &Dispatcher<Self::Socket, Self::Mode>;

    fn dispatcher(&mut self) -> &mut Dispatcher<Self::Socket, Self::Mode>;

    /// Return the figures of a server with a data directory.
    fn report(&self, _now: u64) -> Option<NodeReport<'_>> {
        None
    }

    /// Return why `/readyz` answers 503.
    fn not_ready(&self, _now: u64) -> Option<String> {
        self.is_stopping().then(|| "draining".into())
    }

    /// Name a node that has never connected, or return None from `wait_ns` after the start on.
    ///
    /// If this node has moved, the other node may still find the old address in DNS. The two then
    /// can't form a majority, although both reach the leader.
    fn awaited_peer(&self, _wait_ns: u64, _now: u64) -> Option<String> {
        None
    }

    fn is_stopping(&self) -> bool {
        self.view().is_draining
    }

    fn pause(&self, now: u64) -> Pause {
        Pause::of(self.view(), false, now)
    }

    /// Connections aren't replicated, so in a cluster only the leader knows them.
    fn knows_clients(&self) -> bool {
        true
    }

    /// Return a client's connection, unless this node only directs that client to the leader.
    fn connection_of(&self, client: u64) -> Option<&Connection<Self::Socket>> {
        self.view().connection_of(client)
    }

    fn log_indexes(&self) -> LogIndexes {
        LogIndexes::default()
    }

    /// Start transferring leadership, by default to the most up-to-date voter. Return whether it
    /// started.
    fn transfer(&mut self, _slot: Option<u8>, _now: u64) -> bool {
        false
    }

    /// Return whether the lock table has been up to date at any time since the server started.
    fn has_been_current(&self) -> bool {
        true
    }

    /// Return why a follower isn't applying what its leader commits.
    fn why_behind(&self) -> Option<&str> {
        None
    }

    /// Ask for the file of a snapshot that covers all entries applied so far. A turn must follow.
    fn snapshot_now(&mut self) -> Option<SnapshotWaiter> {
        None
    }
}

impl<S> Backend for MemoryDispatcher<S> {
    type Socket = S;
    type Mode = Memory;

    fn view(&self) -> &Self {
        self
    }

    fn dispatcher(&mut self) -> &mut Self {
        self
    }
}

/// A time in which the server queues requests but grants nothing.
pub struct Pause {
    /// `restart_grace` after a start without data, and otherwise `restore`.
    pub reason: &'static str,
    /// 0 if there is no pause.
    pub left_ns: u64,
}

impl Pause {
    pub fn of<S>(dispatcher: &Dispatcher<S, impl Mode>, is_restore: bool, now: u64) -> Self {
        let left_ns = dispatcher
            .table()
            .pause_end
            .unwrap_or(0)
            .saturating_sub(dispatcher.mode.table_time(now));
        Pause {
            reason: if is_restore {
                "restore"
            } else {
                "restart_grace"
            },
            left_ns,
        }
    }
}

/// The last entry in the latest snapshot, the last one that was applied, and the last one of all.
#[derive(Default)]
pub struct LogIndexes {
    pub snapshot: u64,
    pub applied: u64,
    pub last: u64,
}

/// A node as of its last turn.
pub struct NodeReport<'a> {
    pub status: ClusterStatus,
    /// False for a single durable server.
    pub is_in_cluster: bool,
    pub counts: &'a NodeCounts,
    pub redirects: &'a Redirects,
    /// How much the log may grow before it reaches its limit or fills the disk.
    pub log_free_bytes: u64,
    /// How long a write took, if the disk is slow.
    pub slow_sync_ns: Option<u64>,
    /// By slot.
    pub round_trips_ns: Vec<(u8, u64)>,
    pub comparisons: &'a Comparisons,
    /// The HTTP address that another node has announced, if that node leads.
    pub leader_console: &'a [u8],
}

/// A histogram of durations.
pub struct Durations {
    pub bounds_ns: Vec<u64>,
    pub counts: Vec<u64>,
    pub sum_ns: u128,
}

impl Durations {
    fn new(bounds: &[u64], unit_ns: u64) -> Self {
        let bounds_ns = bounds.iter().map(|bound| bound * unit_ns).collect();
        Durations {
            bounds_ns,
            counts: vec![0; bounds.len() + 1],
            sum_ns: 0,
        }
    }

    pub fn add(&mut self, value_ns: u64) {
        self.counts[self.bounds_ns.partition_point(|&bound| bound < value_ns)] += 1;
        self.sum_ns += u128::from(value_ns);
    }
}

/// The figures that only a node's driver knows.
pub struct NodeCounts {
    pub fsyncs: Durations,
    pub snapshots: Durations,
    pub leader_changes: u64,
    /// The size of the log on disk, as of a few seconds ago.
    pub wal_bytes: u64,
    /// The free disk space that no snapshot needs, as of the same time.
    pub disk_free_bytes: usize,
}

impl NodeCounts {
    pub fn new(wal_bytes: u64, disk_free_bytes: usize) -> Self {
        let fsyncs = Durations::new(&FSYNC_BOUNDS_US, US);
        let snapshots = Durations::new(&SNAPSHOT_BOUNDS_MS, MS);
        NodeCounts {
            fsyncs,
            snapshots,
            leader_changes: 0,
            wal_bytes,
            disk_free_bytes,
        }
    }
}
