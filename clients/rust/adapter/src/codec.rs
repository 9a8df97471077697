//! Harness commands that run the client's own code to encode requests, decode replies and compute
//! hashes.

use crate::lines::{Answer, Fields};
use crate::verbs::{Done, bad_command};
use std::ops::Range;
use ticketing::wire::constants_gen::{
    CLIENT_MAC_BYTES, REPLY_CANCELLED, REPLY_DROPPED, REPLY_ERROR, REPLY_EXTENDED, REPLY_GRANTED,
    REPLY_HOLDERS, REPLY_LEADER, REPLY_NOT_HELD, REPLY_OVERLOADED, REPLY_PING, REPLY_RELEASED,
    REPLY_TIMED_OUT, REPLY_WELCOME,
};
use ticketing::wire::handshake::{Greeting, Hello, Welcome, client_nonce};
use ticketing::wire::replies::{
    HolderEntry, Reply, check_drop_reason, check_error_code, check_welcome, frame_size,
    parse_holders,
};
use ticketing::wire::{malformed, requests};

pub fn do_nonce(fields: &Fields) -> Done {
    let seed = fields.bytes("seed").unwrap_or_default();
    let nonce = client_nonce(&seed, fields.number("connection").unwrap_or_default());
    Ok(Answer::ok().with("nonce", nonce.to_vec()))
}

pub fn do_encode(fields: &Fields) -> Done {
    if fields.word("dir") != "client" {
        return Ok(Answer::unsupported());
    }
    let number = |name: &str| fields.number(name).unwrap_or_default();
    let (id, token) = (number("request_id"), number("token"));
    let (wait_ms, lease_ms) = (number("wait_ms") as u32, number("lease_ms") as u32);
    let key = fields.bytes("key").unwrap_or_default();
    let wire = match fields.word("frame").as_str() {
        "hello" => {
            // The client computes the MAC itself, but these vectors have an arbitrary one.
            let (mut frame, mac) = hello(fields);
            frame.splice(mac, fields.bytes("mac").unwrap_or_default());
            frame
        }
        "acquire" => requests::acquire(id, wait_ms, lease_ms, &key),
        "acquire_limited" => {
            requests::acquire_limited(id, wait_ms, lease_ms, number("limit") as u16, &key)
        }
        "acquire_set" => requests::acquire_set(id, wait_ms, lease_ms, &fields.list("keys")),
        "inspect" => requests::inspect(id, &key),
        "release" => requests::release(id, token, &key),
        "extend" => requests::extend(id, token, lease_ms, &key),
        "cancel" => requests::cancel(id, number("acquire_id"), &key),
        "ping" => requests::ping(number("echo")),
        other => return Err(bad_command(&format!("a client sends no {other:?}"))),
    };
    Ok(Answer::ok().with("wire", wire))
}

/// Returns the client's hello frame, and the position of its MAC.
fn hello(fields: &Fields) -> (Vec<u8>, Range<usize>) {
    let bytes = |name: &str| fields.bytes(name).unwrap_or_default();
    let number = |name: &str| fields.number(name).unwrap_or_default();
    let hello = Hello {
        version: number("version") as u8,
        client_id: number("client_id"),
        connection: number("connection") as u32,
        client_nonce: &bytes("client_nonce"),
        label: &bytes("label"),
    };
    let frame = hello.frame(&bytes("secret"), &bytes("greeting"));
    let end = frame.len() - hello.label.len();
    (frame, end - CLIENT_MAC_BYTES..end)
}

pub fn do_decode(fields: &Fields) -> Done {
    if fields.word("dir") != "server" {
        return Ok(Answer::unsupported());
    }
    let wire = fields.bytes("wire").unwrap_or_default();
    if fields.word("frame") == "greeting" {
        let greeting = Greeting::parse(&wire)?;
        return Ok(Answer::ok()
            .with("frame", "greeting")
            .with("min_version", u64::from(greeting.min_version()))
            .with("max_version", u64::from(greeting.max_version()))
            .with("mode", u64::from(greeting.mode()))
            .with("slot", u64::from(greeting.slot()))
            .with("nonce", greeting.nonce().to_vec()));
    }
    if frame_size(&wire)? != Some(wire.len()) {
        return Err(malformed("stream", "not one whole frame").into());
    }
    describe(&Reply::parse(&wire))
}

/// Checks a reply's values as the core does, and returns them with the spec's names.
fn describe(reply: &Reply<'_>) -> Done {
    let frame = |name: &str| Answer::ok().with("frame", name);
    let with_id = |name: &str| frame(name).with("request_id", reply.id);
    let (code, ms) = (u64::from(reply.code), u64::from(reply.ms));
    Ok(match reply.op {
        REPLY_WELCOME => {
            check_welcome(reply.code, reply.keepalive_s)?;
            frame("welcome")
                .with("role", code)
                .with("keepalive_s", u64::from(reply.keepalive_s))
                .with("fingerprint", reply.fingerprint.to_vec())
                .with("proof", reply.proof.to_vec())
                .with("leader", reply.tail.to_vec())
        }
        REPLY_GRANTED => with_id("granted")
            .with("token", reply.token)
            .with("waited_ms", ms),
        REPLY_TIMED_OUT => with_id("timed_out"),
        REPLY_OVERLOADED => with_id("overloaded"),
        REPLY_RELEASED => with_id("released"),
        REPLY_NOT_HELD => with_id("not_held"),
        REPLY_CANCELLED => with_id("cancelled"),
        REPLY_EXTENDED => with_id("extended").with("lease_ms", ms),
        REPLY_HOLDERS => with_id("holders")
            .with("holders", u64::from(reply.holders))
            .with("waiters", u64::from(reply.waiters))
            .with("paused_ms", ms)
            .with("oldest", oldest(&parse_holders(reply.tail)?)),
        REPLY_DROPPED => {
            check_drop_reason(reply.code)?;
            frame("dropped")
                .with("token", reply.token)
                .with("reason", code)
        }
        REPLY_LEADER => frame("leader").with("leader", reply.tail.to_vec()),
        REPLY_ERROR => {
            check_error_code(reply.code)?;
            with_id("error")
                .with("code", code)
                .with("text", reply.tail.to_vec())
        }
        REPLY_PING => frame("ping").with("echo", reply.id),
        other => return Err(bad_command(&format!("the client accepted op {other}"))),
    })
}

/// Rebuilds the field `oldest` from the parsed holders, so that the vectors check their values too.
fn oldest(holders: &[HolderEntry<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for holder in holders {
        bytes.extend(holder.token.to_be_bytes());
        bytes.extend(holder.limit.to_be_bytes());
        bytes.extend(holder.remaining_ms.to_be_bytes());
        bytes.push(holder.label.len() as u8);
        bytes.extend(holder.label.bytes());
    }
    bytes
}

pub fn do_mac(fields: &Fields) -> Done {
    let (frame, mac) = hello(fields);
    Ok(Answer::ok().with("mac", frame[mac].to_vec()))
}

pub fn do_proof(fields: &Fields) -> Done {
    let bytes = |name: &str| fields.bytes(name).unwrap_or_default();
    let welcome = Welcome {
        role: fields.number("role").unwrap_or_default() as u8,
        keepalive_s: fields.number("keepalive_s").unwrap_or_default() as u16,
        fingerprint: &bytes("fingerprint"),
        leader: &bytes("leader"),
    };
    let proof = welcome.proof(&bytes("secret"), &bytes("greeting"), &bytes("client_nonce"));
    Ok(Answer::ok().with("proof", proof.to_vec()))
}
