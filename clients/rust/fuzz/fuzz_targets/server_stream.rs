//! Feeds arbitrary bytes to the client's parser and the codec, as if a server had sent them. Checks
//! that neither panics, and that re-encoding a decoded frame reproduces the original bytes. To run
//! this target, use `cargo fuzz run --sanitizer none server_stream`. The `hostile_bytes_…` unit
//! test is a shorter version of it.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ticketing::wire::constants_gen::{INSPECT_HOLDERS_MAX, REPLY_HOLDERS};
use ticketing::wire::replies::{frame_size, parse_holders, Reply};
use ticketing_codec::{decode, encode, Sender, Value};

fuzz_target!(|data: &[u8]| {
    let mut rest = data;
    while let Ok(Some(size)) = frame_size(rest) {
        if size > rest.len() {
            break;
        }
        let (frame, after) = rest.split_at(size);
        let reply = Reply::parse(frame);
        assert_eq!(reply.op, frame[0]);
        if reply.op == REPLY_HOLDERS {
            let listed = parse_holders(reply.tail);
            assert_eq!(listed.is_ok(), decode(Sender::Server, frame).is_ok());
            if let Ok(listed) = listed {
                assert!(listed.len() <= INSPECT_HOLDERS_MAX);
                assert_eq!(
                    listed
                        .iter()
                        .map(|holder| 15 + holder.label.len())
                        .sum::<usize>(),
                    reply.tail.len()
                );
            }
        }
        if let Ok((name, fields)) = decode(Sender::Server, frame) {
            let fields: Vec<(&str, Value)> = fields;
            assert_eq!(encode(Sender::Server, name, &fields).as_deref(), Ok(frame));
        }
        rest = after;
    }
    let _ = decode(Sender::Client, data);
});
