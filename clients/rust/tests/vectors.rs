//! Tests the client's encoders, parsers and hashes against the spec's golden vectors.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use ticketing::wire::constants_gen::CLIENT_MAC_BYTES;
use ticketing::wire::handshake::{Greeting, Hello, Welcome, client_nonce};
use ticketing::wire::replies::{
    Reply, check_drop_reason, check_error_code, check_welcome, frame_size, parse_holders,
};
use ticketing::wire::{Malformed, malformed, requests};

/// One test vector, as an ordered list of field names and values.
type Stanza = Vec<(String, String)>;

const OWN_KEYS: [&str; 9] = [
    "id", "frame", "dir", "flags", "why", "wire", "error", "layer", "answer",
];

fn stanzas(file: &str) -> Vec<Stanza> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../spec/vectors")
        .join(file);
    let text = std::fs::read_to_string(&path)
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let (comment, rest) = text.split_once('\n').expect("a first line");
    assert!(comment.starts_with('#'));
    let parts = rest
        .split("\n\n")
        .map(str::trim)
        .filter(|part| !part.is_empty());
    let line = |line: &str| {
        let (key, value) = line.split_once(':').expect("key: value");
        (
            key.to_owned(),
            value.strip_prefix(' ').unwrap_or(value).to_owned(),
        )
    };
    let found: Vec<Stanza> = parts.map(|part| part.lines().map(line).collect()).collect();
    assert!(!found.is_empty(), "{file} has no vectors");
    found
}

fn value<'a>(stanza: &'a Stanza, key: &str) -> &'a str {
    stanza
        .iter()
        .find(|(name, _)| name == key)
        .map_or("", |(_, value)| value)
}

fn from_hex(digits: &str) -> Vec<u8> {
    (0..digits.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hex"))
        .collect()
}

fn bytes(text: &str) -> Vec<u8> {
    from_hex(text.strip_prefix("x:").expect("bytes begin with x:"))
}

fn number(stanza: &Stanza, name: &str) -> u64 {
    value(stanza, name).parse().expect("a number")
}

/// Returns the hello frame for a vector, and the position of its MAC.
fn hello(stanza: &Stanza, secret: &[u8], greeting: &[u8]) -> (Vec<u8>, Range<usize>) {
    let hello = Hello {
        version: number(stanza, "version") as u8,
        client_id: number(stanza, "client_id"),
        connection: number(stanza, "connection") as u32,
        client_nonce: &bytes(value(stanza, "client_nonce")),
        label: &bytes(value(stanza, "label")),
    };
    let frame = hello.frame(secret, greeting);
    let end = frame.len() - hello.label.len();
    (frame, end - CLIENT_MAC_BYTES..end)
}

#[test]
fn requests_are_encoded() {
    for stanza in stanzas("v5-client.vec") {
        let long = |name: &str| number(&stanza, name);
        let id = || long("request_id");
        let (wait, lease) = (|| long("wait_ms") as u32, || long("lease_ms") as u32);
        let key = || bytes(value(&stanza, "key"));
        let frame = match value(&stanza, "frame") {
            "hello" => {
                // The client computes the MAC itself, but these vectors have an arbitrary one.
                let (mut frame, mac) = hello(&stanza, b"", b"");
                frame.splice(mac, bytes(value(&stanza, "mac")));
                frame
            }
            "acquire" => requests::acquire(id(), wait(), lease(), &key()),
            "acquire_limited" => {
                requests::acquire_limited(id(), wait(), lease(), long("limit") as u16, &key())
            }
            "acquire_set" => {
                let keys: Vec<_> = value(&stanza, "keys").split(',').map(bytes).collect();
                requests::acquire_set(id(), wait(), lease(), &keys)
            }
            "inspect" => requests::inspect(id(), &key()),
            "release" => requests::release(id(), long("token"), &key()),
            "extend" => requests::extend(id(), long("token"), lease(), &key()),
            "cancel" => requests::cancel(id(), long("acquire_id"), &key()),
            "ping" => requests::ping(long("echo")),
            other => panic!("the frame {other} is not known here"),
        };
        assert_eq!(
            frame,
            from_hex(value(&stanza, "wire")),
            "{}",
            value(&stanza, "id")
        );
    }
}

/// Parses one whole frame, and checks its values as the core does.
fn read(wire: &[u8]) -> Result<Reply<'_>, Malformed> {
    if frame_size(wire)? != Some(wire.len()) {
        return Err(malformed("stream", "not one whole frame"));
    }
    let reply = Reply::parse(wire);
    match reply.op {
        b'W' => check_welcome(reply.code, reply.keepalive_s)?,
        b'D' => check_drop_reason(reply.code)?,
        b'E' => check_error_code(reply.code)?,
        b'Q' => drop(parse_holders(reply.tail)?),
        _ => {}
    }
    Ok(reply)
}

#[test]
fn replies_are_decoded() {
    for stanza in stanzas("v5-server.vec") {
        let (id, wire) = (value(&stanza, "id"), from_hex(value(&stanza, "wire")));
        let reply = read(&wire).unwrap_or_else(|error| panic!("{id}: {error}"));
        assert_eq!(reply.op, wire[0], "{id}");
        for (name, text) in &stanza {
            let is = |got: u64| got == number(&stanza, name);
            let same = match name.as_str() {
                "request_id" | "echo" => is(reply.id),
                "token" => is(reply.token),
                "waited_ms" | "lease_ms" | "paused_ms" => is(reply.ms.into()),
                "code" | "reason" | "role" => is(reply.code.into()),
                "holders" => is(reply.holders.into()),
                "waiters" => is(reply.waiters.into()),
                "keepalive_s" => is(reply.keepalive_s.into()),
                "fingerprint" => reply.fingerprint == bytes(text),
                "proof" => reply.proof == bytes(text),
                "leader" | "text" | "oldest" => reply.tail == bytes(text),
                other if OWN_KEYS.contains(&other) => continue,
                other => panic!("{id}: {other} is not known here"),
            };
            assert!(same, "{id}: {name} is {text}, read as {reply:?}");
        }
    }
}

#[test]
fn malformed_replies_are_refused() {
    for stanza in stanzas("v5-server-malformed.vec") {
        let (id, wire) = (value(&stanza, "id"), from_hex(value(&stanza, "wire")));
        let layer = read(&wire).map_err(|error| error.layer);
        assert_eq!(layer, Err(value(&stanza, "layer")), "{id}");
    }
}

#[test]
fn valid_greetings_are_parsed_and_invalid_ones_rejected() {
    for stanza in stanzas("v5-preambles.vec") {
        let (id, wire) = (value(&stanza, "id"), from_hex(value(&stanza, "wire")));
        let read = Greeting::parse(&wire);
        if !value(&stanza, "error").is_empty() {
            assert!(read.is_err(), "{id}");
            continue;
        }
        let greeting = read.unwrap_or_else(|error| panic!("{id}: {error}"));
        let number = |name: &str| value(&stanza, name).parse::<u8>().expect("a number");
        assert_eq!(greeting.min_version(), number("min_version"), "{id}");
        assert_eq!(greeting.max_version(), number("max_version"), "{id}");
        assert_eq!(greeting.mode(), number("mode"), "{id}");
        assert_eq!(greeting.slot(), number("slot"), "{id}");
        assert_eq!(greeting.nonce(), bytes(value(&stanza, "nonce")), "{id}");
    }
}

#[test]
fn hashes_match_the_vectors() {
    let mut seen = BTreeMap::new();
    for stanza in stanzas("v5-hashes.vec") {
        let data = |name: &str| bytes(value(&stanza, name));
        let number = |name: &str| number(&stanza, name);
        let hash = value(&stanza, "hash");
        let result: Vec<u8> = match hash {
            "client_mac" => {
                let (frame, mac) = hello(&stanza, &data("secret"), &data("greeting"));
                frame[mac].to_vec()
            }
            "proof" => Welcome {
                role: number("role") as u8,
                keepalive_s: number("keepalive_s") as u16,
                fingerprint: &data("fingerprint"),
                leader: &data("leader"),
            }
            .proof(&data("secret"), &data("greeting"), &data("client_nonce"))
            .into(),
            "client_nonce" => client_nonce(&data("seed"), number("connection")).into(),
            "fingerprint" | "fingerprint_standalone" => continue, // Clients only compare them.
            other => panic!("the hash {other} is not known here"),
        };
        assert_eq!(
            result,
            bytes(value(&stanza, "result")),
            "{}",
            value(&stanza, "id")
        );
        *seen.entry(hash.to_owned()).or_insert(0) += 1;
    }
    assert_eq!(seen.len(), 3, "{seen:?}");
}
