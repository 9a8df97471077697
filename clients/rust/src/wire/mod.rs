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

/// Returns the text if it is valid UTF-8 without control characters.
pub(crate) fn label_text(label: &[u8]) -> Option<&str> {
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
