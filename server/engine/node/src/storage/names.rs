//! Tells the files that a store has made from others, such as backups, which it must not delete.

use crate::formats_gen::*;

/// Return whether a store could have given this name to a snapshot.
pub fn is_snapshot(name: &str) -> bool {
    let is_hex = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    parts(name, SNAPSHOT_PREFIX)
        .is_some_and(|(index, crc)| index.len() == 20 && crc.len() == 8 && crc.bytes().all(is_hex))
}

/// Return whether a store could have given this name to the bytes of a torn write.
pub fn is_torn(name: &str) -> bool {
    parts(name, TORN_PREFIX)
        .is_some_and(|(segment, offset)| segment.len() >= 12 && is_decimal(offset))
}

/// Return whether a store deletes this file at startup, unless it is the current snapshot.
pub fn is_leftover(name: &str) -> bool {
    match name.strip_suffix(TEMPORARY_SUFFIX) {
        None => name == SPARE_FILE || is_snapshot(name),
        Some(final_name) => {
            [IDENTITY_FILE, REPLACED_FILE].contains(&final_name)
                || is_snapshot(final_name)
                || is_torn(final_name)
        }
    }
}

/// Split a name into the number after its prefix, and the rest.
fn parts<'a>(name: &'a str, prefix: &str) -> Option<(&'a str, &'a str)> {
    name.strip_prefix(prefix)?
        .split_once('-')
        .filter(|(number, _)| is_decimal(number))
}

fn is_decimal(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
