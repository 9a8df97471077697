//! A data directory's identity file, which is written before any other file.

use std::io;

use super::directory::{Directory, KEEP_NEWER, OpenError, START_EMPTY};
use crate::fields::{CRC_BYTES, Fields, with_crc, without_crc};
use crate::formats_gen::{CLUSTER_ID_BYTES, IDENTITY_FILE, IDENTITY_HEAD_BYTES, IDENTITY_MAGIC};

/// The start of the identity file of any release.
pub const MAGIC_PREFIX: &[u8] = IDENTITY_MAGIC.split_at(IDENTITY_MAGIC.len() - 1).0;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Identity {
    /// The node's id in Raft: random, and never 0. An emptied directory gets a new one, so a node
    /// that has lost its votes can't pass for its former self.
    pub node_id: u64,
    /// The id of the cluster that this node belongs to or has contacted, or nothing.
    pub cluster_id: Vec<u8>,
    /// Whether the directory must contain an entry or a snapshot.
    pub has_log: bool,
    /// A random number in each group's header, which ties the log to this directory. It is never
    /// sent to another node.
    pub log_id: u64,
}

/// Return a directory's identity, or None if the directory is new.
pub fn read_identity(directory: &dyn Directory) -> Result<Option<Identity>, OpenError> {
    if !directory.has(IDENTITY_FILE)? {
        return Ok(None);
    }
    let data = directory.read(IDENTITY_FILE)?;
    let path = format!("{}/{IDENTITY_FILE}", directory.label());
    let is_whole = without_crc(&data).is_some();
    if is_whole && data.starts_with(MAGIC_PREFIX) && !data.starts_with(IDENTITY_MAGIC) {
        return Err(OpenError::Unusable(format!(
            "{path} has the format of a newer release. {KEEP_NEWER}"
        )));
    }
    let has_right_size = data.len() == IDENTITY_HEAD_BYTES + CRC_BYTES;
    let what = match data.strip_prefix(IDENTITY_MAGIC).and_then(decode) {
        Some(identity) if has_right_size && is_whole => return Ok(Some(identity)),
        Some(_) if has_right_size => "is damaged",
        _ => "has a wrong format",
    };
    Err(OpenError::Unusable(format!(
        "{path} {what}, so the node has lost its identity. {START_EMPTY}"
    )))
}

fn decode(data: &[u8]) -> Option<Identity> {
    let mut fields = Fields(data);
    let node_id = fields.u64()?;
    let log_id = fields.u64()?;
    let has_cluster = fields.bool()?;
    let stored_id = fields.take(CLUSTER_ID_BYTES)?;
    let cluster_id = if has_cluster {
        stored_id.to_vec()
    } else {
        Vec::new()
    };
    Some(Identity {
        node_id,
        cluster_id,
        has_log: fields.bool()?,
        log_id,
    })
}

pub fn write_identity(directory: &dyn Directory, identity: &Identity) -> io::Result<()> {
    let mut cluster_id = identity.cluster_id.clone();
    cluster_id.resize(CLUSTER_ID_BYTES, 0);
    let fields = [
        IDENTITY_MAGIC,
        &identity.node_id.to_be_bytes(),
        &identity.log_id.to_be_bytes(),
        &[u8::from(!identity.cluster_id.is_empty())],
        &cluster_id,
        &[identity.has_log.into()],
    ];
    directory.put(IDENTITY_FILE, &with_crc(fields.concat()))
}
