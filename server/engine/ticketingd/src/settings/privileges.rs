//! The privileged secrets: those for administration, for `/status` and the console, and for peers.

use std::path::Path;

use ticketing_node::dispatcher::Secret;

use super::error::Checked;
use super::{admin, secrets};

/// What such a secret gives access to.
#[derive(Clone, Copy, PartialEq)]
pub enum Privilege {
    Admin,
    Status,
    Peers,
}

/// Each privilege's secrets, in the order of `Privilege::ALL`.
pub type Privileged = [Vec<Secret>; 3];

impl Privilege {
    pub const ALL: [Privilege; 3] = [Privilege::Admin, Privilege::Status, Privilege::Peers];

    /// Return the name of the setting for the file of secrets.
    pub fn setting(self) -> &'static str {
        match self {
            Privilege::Admin => "admin-secret-file",
            Privilege::Status => "http-token-file",
            Privilege::Peers => "cluster-secret-file",
        }
    }

    /// Return what messages call the privilege.
    pub fn name(self) -> &'static str {
        match self {
            Privilege::Admin => "administration",
            Privilege::Status => "/status and the console",
            Privilege::Peers => "the port for other nodes",
        }
    }

    pub fn read(self, path: &Path) -> Checked<Vec<Secret>> {
        match self {
            Privilege::Admin => admin::read_secrets(path),
            Privilege::Status => secrets::read_token(path).map(|token| vec![token]),
            Privilege::Peers => secrets::read(path),
        }
    }
}
