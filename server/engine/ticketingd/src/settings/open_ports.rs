//! Refuses ports that would admit strangers, or send keys to other machines in plain text.

use super::Settings;
use super::error::Checked;
use super::sources::{CLUSTER_SECRET_VARIABLE, Given};
use super::values::Address;

const OR_PLAINTEXT: &str =
    "; or, if you trust the network, --allow-plaintext on (TICKETING_ALLOW_PLAINTEXT=on)";
const NEW_SECRET: &str = "; `ticketingd secret` prints one";

/// Return one error that names every open port, and the settings that close it.
pub fn check(given: &Given, settings: &Settings) -> Checked<()> {
    let problems = [clients, peers, admin]
        .map(|find| find(given, settings))
        .concat();
    if problems.is_empty() {
        return Ok(());
    }
    Err(problems.join("\n").into())
}

fn exposed(addresses: &[Address]) -> Option<&Address> {
    addresses.iter().find(|address| !address.is_local())
}

fn clients(given: &Given, settings: &Settings) -> Vec<String> {
    let mut problems = Vec::new();
    let Some(address) = exposed(&settings.listen) else {
        return problems;
    };
    let called = given.called("listen");
    let needs = format!("{called} {address}: other machines may connect, so the server needs");
    if settings.access.secrets.is_empty() {
        problems.push(format!(
            "{needs} a secret (--secret-file), because anyone could take and release \
             locks{NEW_SECRET}"
        ));
    }
    if settings.tls.is_none() && !settings.allows_plaintext {
        problems.push(format!("{needs} TLS (--tls-cert, --tls-key){OR_PLAINTEXT}"));
    }
    problems
}

fn peers(given: &Given, settings: &Settings) -> Vec<String> {
    let mut problems = Vec::new();
    let Some(cluster) = &settings.cluster else {
        return problems;
    };
    let needs = format!("{} needs", given.called("cluster"));
    let secret = format!(
        "a secret that all nodes share (--cluster-secret-file or {CLUSTER_SECRET_VARIABLE})"
    );
    let address = exposed(&cluster.peers).or(exposed(&cluster.peer_listen));
    if cluster.secrets.is_empty() {
        if let Some(address) = address {
            problems.push(format!(
                "{needs} {secret}, because other machines may reach the peer address {address} \
                 and could pretend to be a node{NEW_SECRET}"
            ));
        } else if settings.authenticates_clients() && cluster.tls.is_none() {
            problems.push(format!(
                "{needs} {secret}, because clients must authenticate, but every user of this \
                 machine could pretend to be a node{NEW_SECRET}"
            ));
        }
    }
    if let Some(address) = address.filter(|_| cluster.tls.is_none() && !settings.allows_plaintext) {
        problems.push(format!(
            "{needs} TLS between the nodes (--peer-tls-cert, --peer-tls-key, --peer-tls-ca), \
             because other machines may reach the peer address {address}{OR_PLAINTEXT}"
        ));
    }
    problems
}

fn admin(given: &Given, settings: &Settings) -> Vec<String> {
    let mut problems = Vec::new();
    let admin = &settings.admin;
    let called = given.called("admin-listen");
    let proof = "a secret (--admin-secret-file) or client certificates (--admin-tls-client-ca)";
    if let Some(address) = exposed(&admin.listen) {
        let needs = format!("{called} {address}: other machines may connect, so the server needs");
        if admin.tls.is_none() {
            problems.push(format!("{needs} TLS (--admin-tls-cert, --admin-tls-key)"));
        }
        if !admin.authenticates() {
            problems.push(format!("{needs} {proof}, because anyone could end tickets"));
        }
    } else if settings.authenticates_clients() && !admin.authenticates() {
        // Only the server's user can open a Unix socket.
        let tcp = admin.listen.iter().find(|address| !address.is_unix());
        problems.extend(tcp.map(|address| {
            format!(
                "{called} {address} needs {proof}, because clients must authenticate, but every \
                 user of this machine could end tickets; or use a Unix socket (unix:/path)"
            )
        }));
    }
    problems
}
