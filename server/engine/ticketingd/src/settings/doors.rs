//! The secrets that open more than keys.

use std::path::Path;

use ticketing_node::dispatcher::Secret;

use super::error::Checked;
use super::{admin, secrets};

/// What such a secret opens.
#[derive(Clone, Copy, PartialEq)]
pub enum Door {
    Admin,
    Status,
    Peers,
}

/// Each door's secrets, in the order of `Door::ALL`.
pub type Privileged = [Vec<Secret>; 3];

impl Door {
    pub const ALL: [Door; 3] = [Door::Admin, Door::Status, Door::Peers];

    /// Return the name of the setting for the file of secrets.
    pub fn setting(self) -> &'static str {
        [
            "admin-secret-file",
            "http-token-file",
            "cluster-secret-file",
        ][self as usize]
    }

    /// Return what messages call the door.
    pub fn name(self) -> &'static str {
        [
            "administration",
            "/status and the console",
            "the port for other nodes",
        ][self as usize]
    }

    pub fn read(self, path: &Path) -> Checked<Vec<Secret>> {
        match self {
            Door::Admin => admin::read_secrets(path),
            Door::Status => secrets::read_token(path).map(|token| vec![token]),
            Door::Peers => secrets::read(path),
        }
    }
}
