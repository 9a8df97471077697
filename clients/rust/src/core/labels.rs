//! The label that names a client to the server.

use crate::errors::Error;
use crate::wire::constants_gen::{LABEL_BYTES_MAX, LABEL_BYTES_MIN};
use crate::wire::{is_label, SHARING_VERSION};

const TAIL: &str = concat!(";rust/", env!("CARGO_PKG_VERSION"));

/// A client's label in both forms, because protocol version 4 accepts only ASCII.
pub(crate) struct Labels {
    ascii: Vec<u8>,
    pub(crate) text: String,
}

impl Labels {
    /// Builds the labels from a name, sanitised and truncated to fit, and the language and version.
    pub(crate) fn from_name(name: &str) -> Self {
        let label = |keeps: fn(char) -> bool| {
            let mut label = String::new();
            for character in name
                .chars()
                .map(|character| if keeps(character) { character } else { '_' })
            {
                if label.len() + character.len_utf8() + TAIL.len() > LABEL_BYTES_MAX {
                    break;
                }
                label.push(character);
            }
            label + TAIL
        };
        Self {
            ascii: label(|c| c.is_ascii_graphic()).into_bytes(),
            text: label(|c| !c.is_control()),
        }
    }

    /// Validates a label that the program gave in full.
    pub(crate) fn explicit(text: String) -> Result<Self, Error> {
        if !(LABEL_BYTES_MIN..=LABEL_BYTES_MAX).contains(&text.len())
            || !is_label(text.as_bytes(), SHARING_VERSION)
        {
            return Err(Error::invalid(format!(
                "the label is {text:?}: it must have {LABEL_BYTES_MIN} to {LABEL_BYTES_MAX} bytes, and no control \
                 characters"
            )));
        }
        Ok(Self {
            ascii: text
                .bytes()
                .map(|byte| if byte.is_ascii_graphic() { byte } else { b'_' })
                .collect(),
            text,
        })
    }

    pub(crate) fn for_version(&self, version: u8) -> &[u8] {
        if version < SHARING_VERSION {
            &self.ascii
        } else {
            self.text.as_bytes()
        }
    }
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
