//! A durable server on a directory in memory, whose disk finishes all work between two turns.

use std::collections::VecDeque;
use std::sync::Arc;

use ring::hmac;
use ticketing_node::cluster::effects::{Interpreter, NodeIo};
use ticketing_node::cluster::node::{ClusterNode, NodeEnvironment};
use ticketing_node::cluster::snapshot_file::{self, PIECE_BYTES};
use ticketing_node::cluster::successor::stored_succession;
use ticketing_node::cluster::values::{Compacted, File, NodeSettings, Outgoing, SnapshotPolicy};
use ticketing_node::dispatcher::Limits;
use ticketing_node::formats_gen::SECTOR_BYTES;
use ticketing_node::logger::Logger;
use ticketing_node::raft::saves::Save;
use ticketing_node::raft::succession::Succession;
use ticketing_node::storage::directory::Directory;
use ticketing_node::storage::stop_files::StopFile;
use ticketing_node::storage::store::{Opened, Sizes, Store, stage_snapshot};
use ticketing_table::constants_gen::*;
use ticketing_table::table::{MS, TABLE_VERSION};

pub const SEGMENT_BYTES: usize = 8 * SECTOR_BYTES;
/// The node's id and its log's id.
pub const ID: u64 = 7;
/// Enough to replay any input. The limit ends a server that always has more to do.
const TURNS_MAX: usize = 50;

pub fn open_store(directory: Arc<dyn Directory>) -> Option<Opened> {
    Store::open(
        directory,
        &mut || ID,
        Sizes {
            first: SEGMENT_BYTES,
            largest: SEGMENT_BYTES,
        },
    )
    .ok()
}

enum Job {
    Save(Save),
    StoreSnapshot(Compacted),
    MakeSnapshot(u64),
    ReadEntries(u64, u64),
    End,
}

#[derive(Default)]
struct Jobs(VecDeque<Job>);

impl NodeIo for Jobs {
    fn send(&mut self, _: Outgoing) {
        panic!("a server without a cluster has no peers");
    }

    fn disconnect(&mut self, _: u64, _: &'static str) {
        panic!("a server without a cluster has no peers");
    }

    fn save(&mut self, save: Save, _: Option<File>) {
        self.0.push_back(Job::Save(save));
    }

    fn store_snapshot(&mut self, compacted: Compacted) {
        self.0.push_back(Job::StoreSnapshot(compacted));
    }

    fn make_snapshot(&mut self, index: u64) {
        self.0.push_back(Job::MakeSnapshot(index));
    }

    fn read_entries(&mut self, first: u64, last: u64) {
        self.0.push_back(Job::ReadEntries(first, last));
    }

    fn store_cluster_id(&mut self, _: Vec<u8>) {}

    fn store_succession(&mut self, _: Succession) {}

    fn write_stop_file(&mut self, _: StopFile) {}

    fn end(&mut self, _: String) {
        self.0.push_back(Job::End);
    }
}

pub struct Server {
    pub store: Store,
    pub node: ClusterNode<()>,
    pub has_ended: bool,
    interpreter: Interpreter,
    now: u64,
}

impl Server {
    /// Start as `open_node` does, or return None if the directory is refused.
    pub fn start(directory: Arc<dyn Directory>) -> Option<Self> {
        let mut opened = open_store(directory)?;
        let succession = stored_succession(&mut opened).ok()?.ok()?;
        let Opened {
            store,
            restored,
            snapshot_file,
        } = opened;
        let settings = NodeSettings {
            slot: 0,
            node_id: store.identity.node_id,
            cluster_id: store.identity.cluster_id.clone(),
            is_durable_alone: true,
            addresses: vec![b"localhost:1".into()],
            failover_grace_ms: 5_000,
            table_version: TABLE_VERSION,
            restart_grace_ms: 0,
            succession,
            timing: Default::default(),
            windows: Default::default(),
            // Each snapshot reads the stored one and the log once more.
            policy: SnapshotPolicy {
                cached_bytes: 0,
                copy_cost: None,
                ..SnapshotPolicy::default()
            },
        };
        let environment = NodeEnvironment {
            limits: Limits::default(),
            secrets: Vec::new(),
            log: Logger::silent(),
            jitter: Box::new(|| ID),
            ids: Box::new(|| ID),
            wall_ms: Box::new(|| 1),
        };
        let now = 1_000 * MS;
        let node = ClusterNode::new(
            settings,
            restored,
            snapshot_file.as_deref(),
            environment,
            now,
        )
        .ok()?;
        if node.table_versions().0 > TABLE_VERSION || node.raft().configuration().slots > 1 {
            return None;
        }
        let mut server = Server {
            store,
            node,
            has_ended: false,
            interpreter: Interpreter::default(),
            now,
        };
        server.pass(0);
        Some(server)
    }

    /// Let time pass, and then run turns until nothing is left to do.
    pub fn pass(&mut self, ms: u64) {
        self.now += ms * MS;
        for _ in 0..TURNS_MAX {
            if self.has_ended {
                return;
            }
            let mut jobs = Jobs::default();
            let due_ns = self
                .interpreter
                .run_turn(&mut self.node, &mut jobs, self.now);
            if jobs.0.is_empty() && due_ns > self.now + 10 * MS {
                return;
            }
            self.now += MS;
            jobs.0
                .into_iter()
                .for_each(|job| self.has_ended |= self.finish(job).is_none());
        }
    }

    /// Return None if the process would exit.
    fn finish(&mut self, job: Job) -> Option<()> {
        match job {
            Job::Save(save) => {
                let number = save.number;
                self.store.write(&[save], None).ok()?;
                self.node.synced(number, self.now);
            }
            Job::StoreSnapshot(Compacted { snapshot, file, .. }) => {
                let mark =
                    stage_snapshot(&**self.store.directory(), snapshot.clone(), &file).ok()?;
                self.store.mark_snapshot(mark).ok()?;
                self.node.snapshot_written(&snapshot, true, self.now);
            }
            Job::MakeSnapshot(index) => {
                self.node
                    .snapshot_made(index, snapshot_file::make(self.store.reader(), index).ok());
            }
            Job::ReadEntries(first, last) => {
                let entries = self.store.reader().read_entries(first, last, PIECE_BYTES);
                self.node
                    .entries_read(first, entries.map_err(|error| error.to_string()));
            }
            Job::End => return None,
        }
        Some(())
    }

    /// Connect as a client, and ask for exclusive, shared and several keys. Later visitors must
    /// wait.
    pub fn visit(&mut self, client: u8) {
        let frame = |op, parts: &[&[u8]]| {
            [&[op, 0, parts.concat().len() as u8], &parts.concat()[..]].concat()
        };
        let handle = self
            .node
            .serving
            .open((), "peer".into(), "tcp", Default::default(), self.now);
        let head = [&[PROTOCOL_VERSION][..], &[client; 8], &[1; 20]].concat();
        let covered = [
            MAC_CONTEXT_CLIENT,
            self.node.serving.connections[handle].output().1,
            &head,
            b"label",
        ]
        .concat();
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b""), &covered);
        self.node.feed(
            handle,
            &frame(OP_HELLO, &[&head, mac.as_ref(), b"label"]),
            self.now,
        );
        let times = [600_000_u32, 60_000].map(u32::to_be_bytes).concat();
        let requests = [
            frame(OP_ACQUIRE, &[&[1; 8], &times, b"a"]),
            frame(OP_ACQUIRE_SET, &[&[2; 8], &times, b"\x02\x01b\x01c"]),
            frame(
                OP_ACQUIRE_LIMITED,
                &[&[3; 8], &times, b"\0\x02", b"semaphore"],
            ),
            frame(
                OP_ACQUIRE_LIMITED,
                &[&[4; 8], &times, b"\xff\xff", b"readers"],
            ),
            frame(OP_ACQUIRE, &[&[5; 8], &times, &[client]]),
            frame(OP_CANCEL, &[&[6; 8], &[5; 8], &[client]]),
            frame(OP_INSPECT, &[&[7; 8], b"readers"]),
        ];
        self.node.feed(handle, &requests.concat(), self.now);
        self.pass(100);
    }

    pub fn snapshot(&mut self) {
        self.node.request_snapshot();
        self.pass(0);
    }
}
