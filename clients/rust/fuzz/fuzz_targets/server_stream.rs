//! Feeds arbitrary bytes to the client's parser, as if a server had sent them. Checks that it never
//! panics, that it reads a frame's size from the header alone, and that the fields of each reply
//! add up to the original bytes. The `hostile_bytes_…` unit test feeds such bytes to the core.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ticketing::wire::constants_gen::{
    GREETING_BYTES, HEADER_BYTES, INSPECT_HOLDERS_MAX, REPLY_DROPPED, REPLY_ERROR, REPLY_EXTENDED,
    REPLY_GRANTED, REPLY_HOLDERS, REPLY_LEADER, REPLY_WELCOME,
};
use ticketing::wire::handshake::Greeting;
use ticketing::wire::replies::{
    Reply, check_drop_reason, check_error_code, check_welcome, frame_size, parse_holders,
};

fuzz_target!(|data: &[u8]| {
    let mut rest = data;
    let start = &data[..data.len().min(GREETING_BYTES)];
    if Greeting::parse(start).is_ok() {
        assert!((0..start.len()).all(|length| Greeting::may_begin(&start[..length])));
        rest = &data[GREETING_BYTES..];
    }
    while let Ok(Some(size)) = frame_size(rest) {
        assert_eq!(frame_size(&rest[..HEADER_BYTES]), Ok(Some(size)));
        let Some((frame, after)) = rest.split_at_checked(size) else {
            break;
        };
        let reply = Reply::parse(frame);
        assert_eq!(reply.op, frame[0]);
        assert_eq!(body_of(&reply), frame[HEADER_BYTES..]);
        // These checks may refuse the values, but must not panic.
        match reply.op {
            REPLY_WELCOME => _ = check_welcome(reply.code, reply.keepalive_s),
            REPLY_DROPPED => _ = check_drop_reason(reply.code),
            REPLY_ERROR => _ = check_error_code(reply.code),
            REPLY_HOLDERS => check_holders(reply.tail),
            _ => {}
        }
        rest = after;
    }
});

/// Returns the body that a server would send for this reply.
fn body_of(reply: &Reply<'_>) -> Vec<u8> {
    let (id, token) = (reply.id.to_be_bytes(), reply.token.to_be_bytes());
    let (ms, code) = (reply.ms.to_be_bytes(), [reply.code]);
    let keepalive_s = reply.keepalive_s.to_be_bytes();
    let (holders, waiters) = (reply.holders.to_be_bytes(), reply.waiters.to_be_bytes());
    let fields: &[&[u8]] = match reply.op {
        REPLY_WELCOME => &[&code, &keepalive_s, reply.fingerprint, reply.proof],
        REPLY_GRANTED => &[&id, &token, &ms],
        REPLY_EXTENDED => &[&id, &ms],
        REPLY_HOLDERS => &[&id, &holders, &waiters, &ms],
        REPLY_DROPPED => &[&token, &code],
        REPLY_LEADER => &[],
        REPLY_ERROR => &[&id, &code],
        _ => &[&id],
    };
    [&fields.concat(), reply.tail].concat()
}

fn check_holders(tail: &[u8]) {
    let Ok(holders) = parse_holders(tail) else {
        return;
    };
    assert!(holders.len() <= INSPECT_HOLDERS_MAX);
    let mut bytes = Vec::new();
    for holder in holders {
        bytes.extend(holder.token.to_be_bytes());
        bytes.extend(holder.limit.to_be_bytes());
        bytes.extend(holder.remaining_ms.to_be_bytes());
        bytes.push(holder.label.len() as u8);
        bytes.extend(holder.label.bytes());
    }
    assert_eq!(bytes, tail);
}
