//! The file that lists the clusters which this node's cluster has replaced.

use std::io;

use super::directory::Directory;
use crate::fields::{CRC_BYTES, with_crc, without_crc};
use crate::formats_gen::REPLACED_FILE;
use crate::raft::succession::Succession;

pub fn write_replaced(directory: &dyn Directory, succession: &Succession) -> io::Result<()> {
    directory.put(REPLACED_FILE, &with_crc(succession.encode()))
}

/// Return the record or the reason why it is damaged, or None if there is no file.
pub fn read_replaced(directory: &dyn Directory) -> io::Result<Option<Result<Succession, String>>> {
    if !directory.has(REPLACED_FILE)? {
        return Ok(None);
    }
    let data = directory.read(REPLACED_FILE)?;
    Ok(Some(match without_crc(&data) {
        Some(body) => Succession::decode(body),
        // The CRC of no bytes is 0, so a few zeros are reported as a record that is cut short.
        None if [0; CRC_BYTES].starts_with(&data) => Succession::decode(&[]),
        None => Err("its checksum doesn't match".into()),
    }))
}
