//! Checks at startup that a data directory's identity, snapshot and log are complete.

use std::io;

use super::directory::{Directory, OpenError};
use super::identity::{Identity, read_identity, write_identity};
use super::records::Mark;
use super::wal::{Recovered, Replay};
use crate::fields::hex;
use crate::formats_gen::{IDENTITY_FILE, SEGMENT_PREFIX, SNAPSHOT_PREFIX, TORN_PREFIX};
use crate::raft::state::Restored;

/// Return the directory's identity, and create one if the directory is new.
pub fn identify(
    directory: &dyn Directory,
    entropy: &mut dyn FnMut() -> u64,
) -> Result<Identity, OpenError> {
    if let Some(identity) = read_identity(directory)? {
        return Ok(identity);
    }
    if directory
        .list()?
        .iter()
        .any(|name| name.starts_with(SEGMENT_PREFIX) || name.starts_with(SNAPSHOT_PREFIX))
    {
        return Err(OpenError::lost(format!(
            "{} has a log, but its file {IDENTITY_FILE} is missing",
            directory.label()
        )));
    }
    let mut draw = || {
        std::iter::repeat_with(&mut *entropy)
            .find(|&number| number > 0)
            .unwrap_or_default()
    };
    let identity = Identity {
        node_id: draw(),
        log_id: draw(),
        ..Identity::default()
    };
    write_identity(directory, &identity)?;
    Ok(identity)
}

/// Return the contents of the snapshot file that the log's mark names.
pub fn marked_snapshot(directory: &dyn Directory, mark: &Mark) -> Result<Vec<u8>, OpenError> {
    let what = if directory.has(&mark.name())? {
        let data = directory.read(&mark.name())?;
        if mark.matches(&data) {
            return Ok(data);
        }
        "damaged"
    } else {
        "missing"
    };
    Err(OpenError::lost(format!(
        "{}/{}, the node's snapshot, is {what}",
        directory.label(),
        mark.name()
    )))
}

/// Take the Raft state out of the log, which must continue its snapshot without a gap.
pub fn restored_state(
    directory: &dyn Directory,
    replay: &mut Replay,
    identity: &Identity,
) -> Result<Restored, OpenError> {
    let snapshot = replay.mark.as_ref().map(|mark| mark.snapshot.clone());
    let label = directory.label();
    let base = snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
    let mut entries = std::mem::take(&mut replay.entries);
    let first = match entries.first() {
        Some(entry) => entry.index,
        // Any entries were in deleted segments, so the snapshot must cover them all.
        None => base.max(replay.last_index).saturating_add(1),
    };
    if first.saturating_sub(1) > base {
        return Err(OpenError::lost(format!(
            "the log in {label} begins at entry {first}, but its snapshot ends at entry {base}, \
             so the entries between them are missing"
        )));
    }
    if identity.has_log && snapshot.is_none() && entries.is_empty() {
        let cluster = hex(&identity.cluster_id);
        return Err(OpenError::lost(format!(
            "{label} belongs to a node of cluster {cluster}, but its log is missing"
        )));
    }
    entries.retain(|entry| entry.index > base);
    Ok(Restored {
        hard_state: replay.hard_state,
        snapshot,
        entries,
    })
}

/// Return whether a log has lost a bad end, and has had no entry or installed snapshot since.
///
/// If an earlier start made the cut, its copy of the bad end shows that. A segment without any
/// valid header doesn't count, because nothing in it can have been acknowledged.
pub fn is_cut(directory: &dyn Directory, log: &Recovered) -> io::Result<bool> {
    let earlier: Vec<String> = (log.segments.iter().rev().skip(1))
        .filter(|&&segment| segment >= log.replay.changed_in)
        .map(|segment| format!("{TORN_PREFIX}{segment:012}-"))
        .collect();
    let is_copy = |name: &String| {
        earlier.iter().any(|prefix| name.starts_with(prefix)) && !name.ends_with("-0")
    };
    Ok(log.torn.iter().any(|torn| torn.offset > 0) || directory.list()?.iter().any(is_copy))
}
