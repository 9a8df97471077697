//! The label that names a client to the server.

use crate::errors::Error;
use crate::wire::constants_gen::{LABEL_BYTES_MAX, LABEL_BYTES_MIN};
use crate::wire::label_text;

const TAIL: &str = concat!(";rust/", env!("CARGO_PKG_VERSION"));

/// Builds a label from a name, sanitised and truncated to fit, and the language and version.
pub(crate) fn make_label(name: &str) -> String {
    let mut label = String::new();
    for character in name.chars().map(|c| if c.is_control() { '_' } else { c }) {
        if label.len() + character.len_utf8() + TAIL.len() > LABEL_BYTES_MAX {
            break;
        }
        label.push(character);
    }
    label + TAIL
}

/// Validates a label that the program gave in full.
pub(crate) fn check_label(label: &str) -> Result<(), Error> {
    if !(LABEL_BYTES_MIN..=LABEL_BYTES_MAX).contains(&label.len())
        || label_text(label.as_bytes()).is_none()
    {
        return Err(Error::invalid(format!(
            "the label is {label:?}: it must have {LABEL_BYTES_MIN} to {LABEL_BYTES_MAX} bytes, and no control \
             characters"
        )));
    }
    Ok(())
}

/// Decodes a name, replacing each invalid sequence with `_`.
pub(crate) fn decode_name(name: &[u8]) -> String {
    name.utf8_chunks()
        .flat_map(|chunk| {
            [
                chunk.valid(),
                if chunk.invalid().is_empty() { "" } else { "_" },
            ]
        })
        .collect()
}
