//! Converts between the core's values and the words of lines and answers.

use crate::core::Settings;
use crate::core::arguments::AcquireOptions;
use crate::core::rounds::Attempt;
use crate::core::tickets::State;
use crate::core::urls::Endpoint;
use crate::errors::{Error, Kind};
use crate::wire::constants_gen::DEFAULT_PORT;
use std::fmt::Write;
use std::net::SocketAddr;
use std::str::FromStr;

const PORT: u16 = DEFAULT_PORT as u16;

pub(crate) fn number<T: FromStr>(word: &str) -> T {
    word.parse()
        .unwrap_or_else(|_| panic!("not a number: {word}"))
}

pub(crate) fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex digits"))
        .collect()
}

pub(crate) fn addresses(list: &str) -> Vec<SocketAddr> {
    list.split(',')
        .map(|ip| SocketAddr::new(ip.parse().expect("an IP address"), 0))
        .collect()
}

pub(crate) fn options(lease_ms: &str, renew: &str, wait_ms: Option<&str>) -> AcquireOptions {
    AcquireOptions {
        lease_ms: Some(number(lease_ms)),
        wait_ms: wait_ms.map(number),
        auto_extend: Some(renew == "1"),
    }
}

pub(crate) fn settings(words: &[&str]) -> Settings {
    let &[hosts, reply_timeout_ms, release_on_close, connect_for_ms] = words else {
        panic!("unknown settings: {words:?}");
    };
    let endpoint = |host: &str| Endpoint::Tcp {
        host: host.into(),
        port: PORT,
    };
    Settings {
        endpoints: hosts.split(',').map(endpoint).collect(),
        is_url_unset: false,
        client_id: 42,
        has_random_id: false,
        seed: [b'x'; 16],
        label: "lockstep".into(),
        secret: b"secret".to_vec(),
        secret_source: String::new(),
        fingerprint: None,
        key_prefix: Vec::new(),
        defaults: AcquireOptions::default(),
        connect_for_ms: number(connect_for_ms),
        reply_timeout_ms: number(reply_timeout_ms),
        release_on_close: Some(release_on_close == "1"),
        observed: true,
    }
}

pub(crate) fn hex_of(data: &[u8]) -> String {
    let mut hex = String::new();
    for byte in data {
        write!(hex, "{byte:02x}").expect("a string can grow");
    }
    hex
}

pub(crate) fn host_of(attempt: Attempt) -> String {
    match (attempt.address, attempt.endpoint) {
        (Some(address), _) => address.ip().to_string(),
        (None, Endpoint::Tcp { host, .. }) => host,
        (None, Endpoint::Unix { path }) => path,
    }
}

pub(crate) fn outcome_of(error: &Error) -> String {
    match (error.kind(), error.lost_reason()) {
        (Kind::Lost, Some(reason)) => format!("lost {reason}"),
        (Kind::Timeout, _) if error.ended_by_server() => "timeout by_server".into(),
        (kind, _) => kind.to_string(),
    }
}

pub(crate) fn name_of(state: State) -> &'static str {
    match state {
        State::Confirming => "confirming",
        State::Held => "held",
        State::Releasing => "releasing",
        State::Released => "released",
        State::Lost => "lost",
        State::HandedOver => "handed_over",
    }
}
