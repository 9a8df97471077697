//! The scripted server's side of the frames: it reads requests and writes replies.

use crate::wire::constants_gen::*;
use crate::wire::label_text;

/// A frame's name, its op, and the name and size of each integer that its body begins with.
type Layout = (&'static str, u8, &'static [(&'static str, usize)]);

const ID: (&str, usize) = ("request_id", 8);
const WAIT: (&str, usize) = ("wait_ms", 4);
const LEASE: (&str, usize) = ("lease_ms", 4);
const TOKEN: (&str, usize) = ("token", 8);

const REQUESTS: &[Layout] = &[
    (
        "hello",
        OP_HELLO,
        &[("version", 1), ("client_id", 8), ("connection", 4)],
    ),
    ("acquire", OP_ACQUIRE, &[ID, WAIT, LEASE]),
    ("acquire_set", OP_ACQUIRE_SET, &[ID, WAIT, LEASE]),
    (
        "acquire_limited",
        OP_ACQUIRE_LIMITED,
        &[ID, WAIT, LEASE, ("limit", 2)],
    ),
    ("inspect", OP_INSPECT, &[ID]),
    ("release", OP_RELEASE, &[ID, TOKEN]),
    ("extend", OP_EXTEND, &[ID, TOKEN, LEASE]),
    ("cancel", OP_CANCEL, &[ID, ("acquire_id", 8)]),
    ("ping", OP_PING, &[("echo", 8)]),
];

const REPLIES: &[Layout] = &[
    ("welcome", REPLY_WELCOME, &[("role", 1), ("keepalive_s", 2)]),
    ("granted", REPLY_GRANTED, &[ID, TOKEN, ("waited_ms", 4)]),
    ("timed_out", REPLY_TIMED_OUT, &[ID]),
    ("overloaded", REPLY_OVERLOADED, &[ID]),
    ("released", REPLY_RELEASED, &[ID]),
    ("not_held", REPLY_NOT_HELD, &[ID]),
    ("extended", REPLY_EXTENDED, &[ID, LEASE]),
    ("cancelled", REPLY_CANCELLED, &[ID]),
    ("dropped", REPLY_DROPPED, &[TOKEN, ("reason", 1)]),
    ("error", REPLY_ERROR, &[ID, ("code", 1)]),
    ("ping", REPLY_PING, &[("echo", 8)]),
];

/// Returns a request's name, followed by its integers and its key. Panics if a server would refuse
/// the frame.
pub(super) fn describe_request(frame: &[u8]) -> String {
    let (op, mut rest) = (frame[0], &frame[HEADER_BYTES..]);
    let (name, _, integers) = REQUESTS
        .iter()
        .find(|layout| layout.1 == op)
        .expect("a request's op");
    let (low, high) = client_body_bytes(op).expect("a request's op");
    assert!(
        (low..=high).contains(&rest.len()),
        "{name} has a body of {} bytes",
        rest.len()
    );
    let mut text = (*name).to_owned();
    for &(field, size) in *integers {
        let (bytes, after) = rest.split_at(size);
        let number = bytes
            .iter()
            .fold(0, |all, &byte| all << 8 | u64::from(byte));
        let legal = match field {
            "lease_ms" => LEASE_MS_MIN.into()..=LEASE_MS_MAX.into(),
            "limit" => HOLDER_LIMIT_MIN.into()..=u64::MAX,
            _ => 0..=u64::MAX,
        };
        assert!(legal.contains(&number), "{name} has {field}={number}");
        text += &format!(" {field}={number}");
        rest = after;
    }
    match op {
        OP_HELLO => {
            let label = &rest[CLIENT_NONCE_BYTES + CLIENT_MAC_BYTES..];
            assert!(label_text(label).is_some(), "{text}: {label:?}");
        }
        OP_ACQUIRE_SET => check_keys(rest),
        OP_PING => {}
        _ => text += &format!(" {}", rest.escape_ascii()),
    }
    text
}

fn check_keys(tail: &[u8]) {
    let mut keys = Vec::new();
    let mut rest = &tail[1..];
    while let Some((&length, after)) = rest.split_first() {
        let (key, after) = after.split_at(length.into());
        assert!((KEY_BYTES_MIN..=KEY_BYTES_MAX).contains(&key.len()));
        keys.push(key);
        rest = after;
    }
    assert_eq!(keys.len(), usize::from(tail[0]));
    assert!((SET_KEYS_MIN..=SET_KEYS_MAX).contains(&keys.len()));
    assert!(keys.is_sorted_by(|one, next| one < next), "{keys:?}");
}

/// Builds a reply from its integers, in wire order, and the bytes that follow them.
pub(super) fn reply_frame(name: &str, values: &[(&str, u64)], tail: &[u8]) -> Vec<u8> {
    let (_, op, integers) = REPLIES
        .iter()
        .find(|layout| layout.0 == name)
        .expect("a reply's name");
    let given = values.iter().map(|value| value.0);
    assert!(
        given.eq(integers.iter().map(|field| field.0)),
        "{name} takes {integers:?}"
    );
    let mut body = Vec::new();
    for ((_, size), (_, number)) in integers.iter().zip(values) {
        body.extend_from_slice(&number.to_be_bytes()[8 - size..]);
    }
    body.extend_from_slice(tail);
    [&[*op][..], &(body.len() as u16).to_be_bytes(), &body].concat()
}
