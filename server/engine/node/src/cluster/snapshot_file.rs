//! Reads and writes snapshot files: Raft metadata and the serialised replica.

use ticketing_table::table::TABLE_VERSION;

use super::replica::{Checksum, Replica};
use crate::explain;
use crate::fields::{with_crc, without_crc, Fields};
use crate::formats_gen::{CLUSTER_ID_BYTES, MEMBER_HEAD_BYTES, REPLICA_HEAD_BYTES, SNAPSHOT_MAGIC};
use crate::raft::configuration::{decode_members, encode_members, Configuration};
use crate::raft::messages::{Entry, Snapshot};
use crate::raft::state::changed;
use crate::storage::reader::{Reader, SnapshotError};

/// How much of the log is read from the disk at a time.
pub const PIECE_BYTES: usize = 256 << 10;

/// Return the file of a snapshot of `replica`, which belongs to a cluster with this configuration.
pub fn encode(replica: &Replica, configuration: &Configuration) -> Vec<u8> {
    let Replica { index, term, stamp, .. } = *replica;
    encode_as(&Snapshot { index, term, stamp, configuration: configuration.clone() }, replica)
}

pub(super) fn encode_as(meta: &Snapshot, replica: &Replica) -> Vec<u8> {
    let Configuration { cluster_id, members, slots } = &meta.configuration;
    assert_eq!(cluster_id.len(), CLUSTER_ID_BYTES, "a snapshot must belong to a cluster");
    let numbers = [meta.index, meta.term, meta.stamp].map(u64::to_be_bytes);
    let counts = [*slots, members.len()].map(|count| u8::try_from(count).expect("a small cluster"));
    // The image may be large, so the header is put in front of it without a second copy.
    let mut file = replica.dump();
    let length = (file.len() as u64).to_be_bytes();
    let head = [SNAPSHOT_MAGIC, numbers.as_flattened(), cluster_id, &counts, &encode_members(members), &length];
    file.splice(..0, head.concat());
    with_crc(file)
}

/// Return the metadata and the serialised replica in a snapshot file.
pub fn decode(data: &[u8]) -> Result<(Snapshot, &[u8]), String> {
    if !data.starts_with(SNAPSHOT_MAGIC) {
        return Err("not a snapshot of this version: its header doesn't match".into());
    }
    let mut fields = Fields(without_crc(data).ok_or("the snapshot is damaged: its checksum doesn't match")?);
    let mut head = || {
        let (_, index, term, stamp) = (fields.take(SNAPSHOT_MAGIC.len())?, fields.u64()?, fields.u64()?, fields.u64()?);
        let (cluster_id, [slots, count]) = (fields.take(CLUSTER_ID_BYTES)?.into(), fields.array()?.map(usize::from));
        let configuration =
            Configuration { cluster_id, members: decode_members(fields.take(count * MEMBER_HEAD_BYTES)?), slots };
        Some((Snapshot { index, term, stamp, configuration }, fields.u64()?))
    };
    match head() {
        Some((meta, length)) if length == fields.0.len() as u64 => Ok((meta, fields.0)),
        Some(_) => Err(format!("the snapshot has {} bytes, which doesn't match the sizes of its parts", data.len())),
        None => Err("the snapshot can't be read: it ends inside its header".into()),
    }
}

pub fn read(data: &[u8]) -> Result<(Snapshot, Replica), String> {
    let (meta, image) = decode(data)?;
    let replica = Replica::load(image)?;
    if (replica.index, replica.stamp) != (meta.index, meta.stamp) {
        return Err(format!(
            "the snapshot's header is at entry {}, but its table is at entry {}",
            meta.index, replica.index
        ));
    }
    Ok((meta, replica))
}

/// Return the replica with which a log begins.
pub fn restore(expected: Option<&Snapshot>, data: Option<&[u8]>) -> Result<Replica, String> {
    let Some(expected) = expected else { return Ok(Replica::default()) };
    let begins = format!("the log begins after entry {}", expected.index);
    match read(data.ok_or_else(|| format!("{begins}, but there is no snapshot"))?)? {
        (meta, replica) if meta == *expected => Ok(replica),
        (meta, _) => Err(format!("the snapshot ends at entry {}, but {begins}", meta.index)),
    }
}

/// Return whether a file has the format of a newer release.
pub fn is_newer(data: &[u8]) -> bool {
    let (version, prefix) = SNAPSHOT_MAGIC.split_last().expect("a magic with a version");
    data.strip_prefix(prefix).is_some_and(|rest| rest.first() > Some(version))
        || decode(data).is_ok_and(|(_, image)| image.get(REPLICA_HEAD_BYTES) > Some(&TABLE_VERSION))
}

/// Apply the stored entries up to `index` in pieces, and call `applied` after each.
pub fn replay(
    replica: &mut Replica,
    reader: &Reader,
    index: u64,
    mut applied: impl FnMut(&Entry) -> Result<(), String>,
) -> Result<(), String> {
    while replica.index < index {
        for entry in reader.read_entries(replica.index + 1, index, PIECE_BYTES).map_err(|error| explain(&error))? {
            replica.replay(&entry)?;
            applied(&entry)?;
        }
    }
    Ok(())
}

/// Build the snapshot at `index` from the stored one and the log, and return its file and its checksum.
/// This takes long, and the store may be written meanwhile.
pub fn make(reader: &Reader, index: u64) -> Result<(Vec<u8>, Checksum), String> {
    let (mut meta, mut replica) = match reader.mark().map(|mark| reader.read_snapshot(mark.snapshot.index)) {
        None => Default::default(),
        Some(Ok(Some(file))) => read(&file)?,
        Some(Ok(None)) => return Err("another snapshot was stored in the meantime".into()),
        Some(Err(SnapshotError::Bad(problem))) => return Err(problem),
        Some(Err(SnapshotError::Io(error))) => return Err(explain(&error)),
    };
    replay(&mut replica, reader, index, |entry| {
        if let Some(configuration) = changed(&meta.configuration, entry)? {
            meta.configuration = configuration;
        }
        Ok(())
    })?;
    if replica.index != index {
        return Err(format!("the log reaches entry {}, but the snapshot needs entry {index}", replica.index));
    }
    if meta.configuration.cluster_id.is_empty() {
        return Err("a snapshot must belong to a cluster".into());
    }
    Ok((encode(&replica, &meta.configuration), replica.checksum))
}
