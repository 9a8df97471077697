//! The settings of a node of a cluster.

use std::path::PathBuf;
use std::sync::mpsc::Sender;

use ticketing_node::dispatcher::Secret;
use ticketing_node::formats_gen::*;

use super::error::{Checked, wrong};
use super::sources::{CLUSTER_SECRET_VARIABLE, Given};
use super::tls::TlsFiles;
use super::values::Address;
use super::{load_secrets, names_data_dir, secrets, tls_files};

const ONLY_IN_CLUSTERS: [&str; 8] = [
    "slot",
    "peer-listen",
    "advertise",
    "cluster-secret-file",
    "peer-tls-cert",
    "peer-tls-key",
    "peer-tls-ca",
    "relay",
];
const EXAMPLE: &str = "\n  a value is written like n0:5227/n0:5225,n1:5227/n1:5225,n2:5227/n2:5225";

#[derive(Clone)]
pub struct ClusterSettings {
    pub slot: u8,
    /// Each slot's address for other nodes.
    pub peers: Vec<Address>,
    /// Each slot's address for clients. This node's own is that of `--advertise`, if that is set.
    pub clients: Vec<Address>,
    pub peer_listen: Vec<Address>,
    pub secret_file: Option<PathBuf>,
    /// This node proves the first secret, and accepts all. A cluster on one machine may have none.
    pub secrets: Vec<Secret>,
    pub tls: Option<TlsFiles>,
    pub relays: bool,
}

impl ClusterSettings {
    /// Return None if the server isn't part of a cluster.
    pub fn load(given: &Given, tls_warnings: Sender<String>) -> Checked<Option<Self>> {
        let given_slot = given
            .has("slot")
            .then(|| given.number("slot"))
            .transpose()?;
        if !given.has("cluster") {
            let Some(name) = ONLY_IN_CLUSTERS.into_iter().find(|name| given.has(name)) else {
                return Ok(None);
            };
            let called = given.called(name);
            let (text, _) = given.text(name);
            return Err(wrong!(
                "{called} has no effect without --cluster (got {text:?}); set --cluster too, or \
                 remove it"
            ));
        }
        let (peers, mut clients): (Vec<_>, Vec<_>) = nodes(given)?.into_iter().unzip();
        let slot = slot(given, given_slot, peers.len())?;
        if !names_data_dir(given) {
            let called = given.called("cluster");
            return Err(wrong!(
                "{called} also needs --data-dir, because a node must remember what it has promised"
            ));
        }
        if given.has("advertise") {
            clients[slot] = given.addresses("advertise")?.remove(0);
        }
        Ok(Some(ClusterSettings {
            slot: slot as u8,
            peer_listen: match given.has("peer-listen") {
                true => given.addresses("peer-listen")?,
                false => vec![peers[slot].clone()],
            },
            peers,
            clients,
            secret_file: given.path("cluster-secret-file")?,
            secrets: load_secrets(
                given,
                "cluster-secret-file",
                CLUSTER_SECRET_VARIABLE,
                &given.cluster_secret,
            )?,
            tls: tls_files(given, "peer-", tls_warnings)?,
            relays: given.number("relay")? == 0,
        }))
    }

    /// Return what this node asks of clients, for the card with which it introduces itself to its
    /// peers. Relays need the same at both ends.
    pub fn protection(&self, client_secrets: &[Secret], client_tls: Option<&TlsFiles>) -> u8 {
        match (client_tls, &self.tls) {
            // Without a secret, a server trusts whoever can reach its port, and a relay would widen
            // that.
            _ if !self.relays || self.secrets.is_empty() || client_secrets.is_empty() => {
                PROTECTION_NO_RELAYS
            }
            (None, None) => PROTECTION_SECRET,
            (
                Some(TlsFiles {
                    client_ca: None, ..
                }),
                Some(_),
            ) => PROTECTION_TLS,
            (Some(_), Some(_)) => PROTECTION_CERTIFICATE,
            // A relay must be as private as a client's own connection, and cost no more memory than
            // two.
            _ => PROTECTION_NO_RELAYS,
        }
    }

    /// Return the default of `--listen`: this node's second address in `--cluster`.
    pub fn default_listen(&self, given: &Given) -> Checked<Vec<Address>> {
        Ok(vec![given.nodes()?.swap_remove(self.slot.into()).1])
    }

    pub fn warnings(&self) -> Vec<String> {
        secrets::weak(&self.secrets)
            .into_iter()
            .map(|warning| format!("cluster secrets: {warning}"))
            .collect()
    }
}

/// Return each node's address for other nodes and for clients.
fn nodes(given: &Given) -> Checked<Vec<(Address, Address)>> {
    let nodes = given.nodes()?;
    let called = given.called("cluster");
    let (text, _) = given.text("cluster");
    let count = nodes.len();
    if count != 3 && count != 5 {
        let why = if count < 5 {
            "; 2 or 4 nodes don't survive more failures than 1 or 3"
        } else {
            ""
        };
        return Err(wrong!(
            "{called} must have 3 or 5 nodes (got {count} in {text:?}){why}{EXAMPLE}"
        ));
    }
    let all = Vec::from_iter(nodes.iter().flat_map(|(peer, client)| [peer, client]));
    let usage = |at: usize| format!("slot {} for {}", at / 2, ["peers", "clients"][at % 2]);
    for (at, address) in all.iter().enumerate() {
        if let Some(first) = all[..at].iter().position(|earlier| earlier == address) {
            let wanted = all.len();
            let first = usage(first);
            let second = usage(at);
            return Err(wrong!(
                "{called} must have {wanted} different addresses, but {address} is the one of \
                 {first} and of {second} (got {text:?}){EXAMPLE}"
            ));
        }
    }
    Ok(nodes)
}

fn slot(given: &Given, slot: Option<u64>, slots: usize) -> Checked<usize> {
    let last = slots - 1;
    let called = given.called("slot");
    match slot {
        None => Err(wrong!(
            "{} also needs --slot, this node's position in it, from 0 to {last}",
            given.called("cluster")
        )),
        Some(slot) if slot < slots as u64 => Ok(slot as usize),
        Some(slot) => Err(wrong!(
            "{called} must be 0 to {last}, because --cluster has {slots} nodes (got {slot})"
        )),
    }
}
