//! The protocol's wire format, independent of the client. This module is not part of the public API
//! and may change in any release.

#[rustfmt::skip]
#[allow(missing_docs)]
pub mod constants_gen;
pub mod handshake;
pub mod replies;
pub mod requests;

use std::fmt;

/// An error for bytes or values that violate the protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Malformed {
    /// The layer at which the violation occurred: stream, frame, body or state.
    pub layer: &'static str,
    /// A description of the problem.
    pub why: String,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

impl std::error::Error for Malformed {}

/// The first protocol version that has limits, `inspect` and labels in UTF-8.
pub const SHARING_VERSION: u8 = 5;

/// Returns whether a label may have these characters in the given protocol version.
#[must_use]
pub fn is_label(text: &[u8], version: u8) -> bool {
    if version < SHARING_VERSION {
        return text.iter().all(u8::is_ascii_graphic);
    }
    label_text(text).is_some()
}

/// Returns the text if it is valid UTF-8 without control characters.
fn label_text(label: &[u8]) -> Option<&str> {
    std::str::from_utf8(label)
        .ok()
        .filter(|text| !text.contains(char::is_control))
}

pub fn malformed(layer: &'static str, why: impl Into<String>) -> Malformed {
    Malformed {
        layer,
        why: why.into(),
    }
}
