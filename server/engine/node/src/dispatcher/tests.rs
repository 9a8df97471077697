//! Tests whose time counts in a connection's timeouts (REQ-SILENCE-CLOSE).

use ring::hmac;

use super::*;
use crate::frames::SHARING_PROTOCOL;

const HANDLE: u32 = 0;
const STALL_NS: u64 = 100 * SECOND;

/// Return a dispatcher whose one connection entered `state` at time 0, and that state's timeout.
/// The socket is just the answer of `has_input`.
fn dispatcher_with(state: State) -> (MemoryDispatcher<bool>, u64) {
    let mut dispatcher = Dispatcher::new(Limits::default(), Vec::new(), Logger::silent(), 1, 0);
    dispatcher.has_input = |&has_input| has_input;
    assert_eq!(
        dispatcher.open(false, "peer".into(), "tcp", Default::default(), 0),
        HANDLE
    );
    let mut allowed_ns = ns(HANDSHAKE_TIMEOUT_MS);
    if state != State::Greeted {
        let head = [
            &[SHARING_PROTOCOL][..],
            &1u64.to_be_bytes(),
            &1u32.to_be_bytes(),
            &[0; NONCE_BYTES],
        ]
        .concat();
        let covered = [
            MAC_CONTEXT_CLIENT,
            &dispatcher.connections[HANDLE].greeting,
            &head,
            b"test",
        ]
        .concat();
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b""), &covered);
        let body = [&head, mac.as_ref(), b"test"].concat();
        dispatcher.feed(
            HANDLE,
            &[&[OP_HELLO, 0, body.len() as u8], &body[..]].concat(),
            0,
        );
        allowed_ns = dispatcher.silence_ns();
    }
    if state == State::Paused {
        dispatcher.limits.unsent_bytes = 1;
        dispatcher.wrote(HANDLE, 0, true, 0);
        allowed_ns = ns(SLOW_READER_TIMEOUT_MS);
    }
    assert!(is_open_at(&mut dispatcher, 0) && dispatcher.connections[HANDLE].state == state);
    (dispatcher, allowed_ns)
}

fn is_open_at(dispatcher: &mut MemoryDispatcher<bool>, now: u64) -> bool {
    dispatcher.end_turn(now);
    !dispatcher.connections[HANDLE].is_closing()
}

#[test]
fn a_stall_extends_each_timeout_by_its_length() {
    for state in [State::Greeted, State::Open, State::Paused] {
        let (mut dispatcher, allowed_ns) = dispatcher_with(state);
        dispatcher.discount_stall(STALL_NS, STALL_NS + SECOND);
        assert!(is_open_at(&mut dispatcher, STALL_NS + allowed_ns - 1));
        assert!(!is_open_at(&mut dispatcher, STALL_NS + allowed_ns));
    }
}

#[test]
fn a_timeout_that_began_after_a_stall_is_not_extended() {
    let (mut dispatcher, allowed_ns) = dispatcher_with(State::Greeted);
    dispatcher.await_hello(HANDLE, STALL_NS);
    dispatcher.discount_stall(STALL_NS, STALL_NS);
    assert!(is_open_at(&mut dispatcher, STALL_NS + allowed_ns - 1));
    assert!(!is_open_at(&mut dispatcher, STALL_NS + allowed_ns));
}

#[test]
fn a_connection_is_read_before_it_times_out_unless_it_is_a_slow_reader() {
    for state in [State::Greeted, State::Open, State::Paused] {
        let (mut dispatcher, allowed_ns) = dispatcher_with(state);
        dispatcher.connections[HANDLE].socket = true;
        assert_eq!(
            is_open_at(&mut dispatcher, allowed_ns),
            state != State::Paused
        );
        dispatcher.connections[HANDLE].socket = false;
        assert!(!is_open_at(&mut dispatcher, allowed_ns + UNREAD_NS));
    }
}

#[test]
fn a_stall_leaves_a_closing_connection_its_time_to_read() {
    let (mut dispatcher, _) = dispatcher_with(State::Open);
    dispatcher.drain(0);
    dispatcher.end_turn(0);
    dispatcher.wrote(HANDLE, 0, true, 0);
    dispatcher.discount_stall(STALL_NS, STALL_NS);
    for (after_ns, is_closed) in [(0, false), (ns(DRAIN_TIMEOUT_MS), true)] {
        dispatcher.end_turn(STALL_NS + after_ns);
        assert_eq!(
            dispatcher.connections[HANDLE].state == State::Closed,
            is_closed
        );
    }
}
