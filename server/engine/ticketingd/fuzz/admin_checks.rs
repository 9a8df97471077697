//! What must hold for any input to the admin port. The fuzz target `admin` and `tests/hostile.rs`
//! share this check.

#[path = "stored/peak.rs"]
mod peak;

use ring::hmac;
use ticketing_node::dispatcher::{Limits, MemoryDispatcher, Secret};
use ticketing_node::logger::{Level, Logger};
use ticketing_table::constants_gen::*;
use ticketingd::admin::calls::{Call, Host, Progress};
use ticketingd::admin::guard::Guard;
use ticketingd::admin::request::{BODY_BYTES_MAX, HEADER_BYTES_MAX, Peer, Reader, Request};
use ticketingd::admin::response::Response;

pub const SECRET: &str = "the-secret-of-the-fuzzer";
/// The most that a connection and an empty server may allocate, however long the input is.
const ALLOCATED_BYTES_MAX: usize = 1 << 20;
const STEPS_MAX: usize = 8;

/// Send bytes on a new connection, and return the response's status if there is one.
///
/// The first byte sets the size of each read. If its top bit is set, the server has a secret.
pub fn admin(input: &[u8]) -> Option<u16> {
    let (&control, data) = input.split_first()?;
    let (response, peak_bytes) = peak::peak_of(|| respond(control, data));
    assert!(
        peak_bytes <= ALLOCATED_BYTES_MAX,
        "{peak_bytes} bytes were allocated"
    );
    let Some(mut response) = response else {
        assert!(
            data.len() < HEADER_BYTES_MAX + BODY_BYTES_MAX,
            "the server would keep reading"
        );
        return None;
    };
    let sent = response.unsent().to_vec();
    response.advance(sent.len());
    assert!(response.unsent().is_empty());
    let head = std::str::from_utf8(
        &sent[..sent
            .windows(4)
            .position(|window| window == b"\r\n\r\n")
            .unwrap()
            + 4],
    )
    .unwrap();
    assert!(head.contains(&format!(
        "\r\nContent-Length: {}\r\n",
        sent.len() - head.len()
    )));
    Some(
        head.strip_prefix("HTTP/1.1 ").unwrap()[..3]
            .parse()
            .unwrap(),
    )
}

fn respond(control: u8, data: &[u8]) -> Option<Response> {
    let secrets = Vec::from_iter(
        (control >= 0x80).then(|| Secret::new("fuzzer", SECRET.as_bytes()).unwrap()),
    );
    let guard = Guard::new(&secrets, "machine");
    let mut reader = Reader::default();
    let peer = Peer {
        address: "peer".into(),
        certified_name: None,
        may_be_rebound: true,
    };
    let log = Logger::new(
        drop,
        std::time::SystemTime::now,
        control & 1 == 1,
        Level::Debug,
    );
    let mut parts = data.chunks(1 + usize::from(control & 0x7F).pow(2));
    match parts.find_map(|part| reader.feed(part, &guard, &peer).transpose())? {
        Ok(request) => {
            assert!(
                secrets.is_empty()
                    || data
                        .windows(SECRET.len())
                        .any(|window| window == SECRET.as_bytes())
            );
            Some(call(request, log))
        }
        Err(denial) => {
            log.always(Level::Warning, "admin_denied", &denial.text, denial.fields);
            Some(denial.response)
        }
    }
}

fn call(request: Request, log: Logger) -> Response {
    let mut core = MemoryDispatcher::new(Limits::default(), Vec::new(), log.clone(), 0, 0);
    add_client(&mut core);
    let mut call = Call::new(request, Default::default());
    let is_stop_asked = &mut false;
    for _ in 0..STEPS_MAX {
        core.end_turn(0);
        let mut host = Host {
            core: &mut core,
            log: &log,
            now: 0,
            uptime_ns: 0,
            loop_lag_ns: 0,
            is_stop_asked,
        };
        if let Progress::Done(response) = call.step(&mut host) {
            return response;
        }
    }
    panic!("the call doesn't end");
}

/// Connect a client that holds the keys `a` and `b` with the tokens 1 and 2, and waits for `a`
/// again.
fn add_client(core: &mut MemoryDispatcher<()>) {
    let handle = core.open((), "peer".into(), "tcp", Default::default(), 0);
    let start = [&[5][..], &[7; 28]].concat();
    let label = b"x";
    let covered = [
        MAC_CONTEXT_CLIENT,
        core.connections[handle].output().1,
        &start,
        label,
    ]
    .concat();
    let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &[]), &covered);
    core.feed(
        handle,
        &[&[OP_HELLO, 0, 62][..], &start, mac.as_ref(), label].concat(),
        0,
    );
    for (id, key) in [(1, b'a'), (2, b'b'), (3, b'a')] {
        core.feed(
            handle,
            &[&[OP_ACQUIRE, 0, 17][..], &[id; 8], &[1; 8], &[key]].concat(),
            0,
        );
    }
    core.end_turn(0);
    assert_eq!(
        (core.table().last_token, core.table().waiters.len()),
        (2, 1)
    );
}
