//! What must hold for any log and any snapshot: a server refuses it or works with it, without a
//! panic and in bounded memory. The fuzz targets and `tests/hostile_files.rs` share these checks.
//!
//! If an input's first byte is odd, its checksums are repaired, so that mutations reach the code
//! behind them.

mod peak;
mod server;

use std::sync::{Arc, LazyLock};

use ticketing_node::cluster::snapshot_file;
use ticketing_node::fields::{CRC_BYTES, crc32, with_crc};
use ticketing_node::formats_gen::{IDENTITY_FILE, SECTOR_BYTES};
use ticketing_node::raft::messages::HardState;
use ticketing_node::raft::saves::Save;
use ticketing_node::storage::directory::Directory;
use ticketing_node::storage::overlay_directory::OverlayDirectory;
use ticketing_node::storage::records::{HEADER_BYTES, Header, align, encode_closing, record_bytes};
use ticketing_node::storage::wal::segment_name;

use self::server::{ID, SEGMENT_BYTES, Server, open_store};

/// The most that a server may allocate for an empty input, and for each byte of input. A packed
/// group of a few bytes becomes a whole sector, and each of a check's lock tables reserves its
/// tallies of contended keys.
const BASE_BYTES: usize = 3 << 19;
const BYTES_PER_BYTE: usize = 128;

/// Where a group's header has these fields.
const SEGMENT_AT: usize = 16;
const CHAIN_AT: usize = 48;
const LENGTH_AT: usize = 52;

/// How far an input got.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Refused,
    /// The server started, but then it exited or never led.
    Stopped,
    Served,
}

/// The files of a server that has holders and waiters of each kind.
pub struct Valid {
    /// Its log before and after its snapshot was made, packed as `log` expects.
    pub logs: [Vec<u8>; 2],
    pub snapshot: Vec<u8>,
    snapshot_name: String,
    identity: Vec<u8>,
}

pub static VALID: LazyLock<Valid> = LazyLock::new(|| {
    let directory: Arc<dyn Directory> = Arc::new(OverlayDirectory::default());
    let mut server = Server::start(directory.clone()).expect("a new directory");
    (1..=2).for_each(|client| server.visit(client));
    // The waiters from before a restart are held back.
    server = Server::start(directory.clone()).expect("its own directory");
    server.visit(3);
    let before = pack(&*directory);
    server.snapshot();
    server.visit(4);
    assert!(
        server.node.replica().table.waiters.len() > 6,
        "the requests were executed"
    );
    let snapshot_name = server.store.reader().mark().expect("a snapshot").name();
    let [snapshot, identity] =
        [&snapshot_name, IDENTITY_FILE].map(|name| directory.read(name).unwrap());
    Valid {
        logs: [before, pack(&*directory)],
        snapshot,
        snapshot_name,
        identity,
    }
});

/// Return the groups of a log without their padding, in which mutations would be wasted.
fn pack(directory: &dyn Directory) -> Vec<u8> {
    let mut packed = Vec::new();
    for (number, file) in
        (1..).map_while(|number| Some((number, directory.read(&segment_name(number)).ok()?)))
    {
        let mut offset = 0;
        while let Some(header) = Header::decode(&file[offset..], offset, ID, number) {
            packed.extend(&file[offset..header.end()]);
            offset = align(header.end());
        }
    }
    packed
}

/// Write packed groups into the segments that their headers name.
fn unpack(mut packed: &[u8], repairs: bool, directory: &dyn Directory) {
    let mut segment = None;
    let mut offset = 0;
    let mut chain = ID as u32;
    while let Some(header) = packed.get(..HEADER_BYTES) {
        let length = u32::from_be_bytes(*header[LENGTH_AT..].first_chunk().unwrap()) as usize;
        let number = u64::from_be_bytes(*header[SEGMENT_AT..].first_chunk().unwrap());
        let mut group = packed[..packed.len().min(HEADER_BYTES.saturating_add(length))].to_vec();
        packed = &packed[group.len()..];
        if segment != Some(number) {
            if let Some(full) = segment.replace(number) {
                let closing = encode_closing(ID, full);
                directory
                    .write_at(&segment_name(full), SEGMENT_BYTES - SECTOR_BYTES, &closing)
                    .unwrap();
            }
            directory
                .create(&segment_name(number), SEGMENT_BYTES)
                .unwrap();
            offset = 0;
        }
        if repairs {
            chain = repair(&mut group, chain);
        }
        directory
            .write_at(&segment_name(number), offset, &group)
            .unwrap();
        offset += align(group.len());
    }
}

/// Correct a group's checksums, and return the running CRC after it.
fn repair(group: &mut [u8], mut chain: u32) -> u32 {
    let (header, mut records) = group.split_at_mut(HEADER_BYTES);
    header[CHAIN_AT..LENGTH_AT].copy_from_slice(&chain.to_be_bytes());
    header.copy_from_slice(&with_crc(header[..HEADER_BYTES - CRC_BYTES].into()));
    while let Some((record, rest)) =
        record_bytes(records).and_then(|bytes| records.split_at_mut_checked(bytes))
    {
        let (covered, stored) = record.split_last_chunk_mut().unwrap();
        chain = crc32(covered, chain);
        *stored = chain.to_be_bytes();
        records = rest;
    }
    chain
}

/// Start a server on a log, which is a series of groups without padding.
pub fn log(input: &[u8]) -> Outcome {
    let valid = &*VALID;
    bounded(input, |packed, repairs| {
        let directory: Arc<dyn Directory> = Arc::new(OverlayDirectory::default());
        directory.put(IDENTITY_FILE, &valid.identity).unwrap();
        directory
            .put(&valid.snapshot_name, &valid.snapshot)
            .unwrap();
        unpack(packed, repairs, &*directory);
        serve(directory)
    })
}

/// Read a snapshot file, and start a server on it.
pub fn snapshot(input: &[u8]) -> Outcome {
    bounded(input, |file, repairs| {
        let file = if repairs {
            with_crc(file[..file.len().saturating_sub(CRC_BYTES)].into())
        } else {
            file.into()
        };
        let Ok((meta, replica)) = snapshot_file::read(&file) else {
            snapshot_file::is_newer(&file);
            return Outcome::Refused;
        };
        let written = snapshot_file::encode(&replica, &meta.configuration);
        let (_, again) = snapshot_file::read(&written).expect("a snapshot that this server wrote");
        assert!(again.dump() == replica.dump());

        let directory: Arc<dyn Directory> = Arc::new(OverlayDirectory::default());
        let hard_state = Some(HardState {
            term: meta.term,
            vote: None,
        });
        let save = Save {
            number: 1,
            hard_state,
            snapshot: Some(meta),
            entries: Vec::new(),
        };
        open_store(directory.clone())
            .unwrap()
            .store
            .write(&[save], Some(&file))
            .unwrap();
        serve(directory)
    })
}

fn bounded(input: &[u8], check: impl FnOnce(&[u8], bool) -> Outcome) -> Outcome {
    let Some((control, data)) = input.split_first() else {
        return Outcome::Refused;
    };
    let (outcome, peak) = peak::peak_of(|| check(data, control & 1 == 1));
    assert!(
        peak <= BASE_BYTES + BYTES_PER_BYTE * data.len(),
        "{peak} bytes were allocated"
    );
    outcome
}

/// Use the table: let an old and a new client come, make a snapshot, and let every deadline pass.
fn serve(directory: Arc<dyn Directory>) -> Outcome {
    let Some(mut server) = Server::start(directory) else {
        return Outcome::Refused;
    };
    server.visit(2);
    server.pass(10_000);
    server.visit(9);
    server.snapshot();
    server.pass(70_000);
    server.pass(700_000);
    let raft = server.node.raft();
    if !server.has_ended && raft.is_leader() && server.node.replica().term == raft.term {
        Outcome::Served
    } else {
        Outcome::Stopped
    }
}
