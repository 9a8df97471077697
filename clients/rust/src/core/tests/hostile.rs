//! Tests for invalid arguments and for servers that violate the protocol.

use super::*;

#[test]
fn a_wrong_proof_or_garbage_rules_the_endpoint_out() {
    for garbage in [
        &b"HTTP/1.1 400"[..],
        &[0x15, 3, 3],
        b"TICKET\x04\x05\x02\xff0123456789abcdef",
    ] {
        let mut rig = Rig::new(vec![host("a")]);
        let serial = rig.serial();
        rig.receive(garbage);
        assert_eq!(rig.disconnects, [serial]);
        let (_, outcome) = rig.outcomes.pop_front().expect("the end of open");
        assert_eq!(outcome.err().expect("a failure").kind(), Kind::Connection);
    }
}

#[test]
fn unsolicited_replies_drop_the_connection() {
    for (name, fields) in [
        (
            "granted",
            vec![("request_id", 7), ("token", 9), ("waited_ms", 0)],
        ),
        ("released", vec![("request_id", 1)]),
        ("ping", vec![("echo", 0)]),
    ] {
        let mut rig = Rig::ready();
        rig.acquire("k", None, None);
        rig.written();
        let before = rig.serial();
        rig.reply(name, &fields);
        assert_eq!(rig.disconnects, [before], "{name}");
        rig.welcome(0, b"");
        assert_eq!(rig.written().len(), 1, "the acquire is sent again");
    }
}

#[test]
fn an_error_reply_fails_its_request() {
    for (code, kind) in [
        (1, Kind::Protocol),
        (2, Kind::InvalidArgument),
        (11, Kind::Auth),
    ] {
        let mut rig = Rig::ready();
        let call = rig.acquire("k", None, None);
        rig.written();
        rig.refuse(1, code);
        assert_eq!(rig.failed(&call).kind(), kind);
    }
    let (mut rig, grant) = Rig::hold(None);
    rig.refuse(0, 7);
    assert!(rig.closed, "a newer client took over");
    let error = rig
        .core
        .ticket_error(grant.ticket, rig.now)
        .expect("a loss");
    assert_eq!(error.lost_reason(), Some(LostReason::TakenOver));
}

#[test]
fn valid_urls_are_parsed_and_invalid_ones_rejected() {
    let target = Target::parse("ticketings://a:1,[::1],b/").expect("a URL");
    assert!(target.tls);
    let names: Vec<String> = target.endpoints.iter().map(Endpoint::to_string).collect();
    assert_eq!(names, ["a:1", "[::1]:5225", "b:5225"]);
    let unix = Target::parse("ticketing+unix:///run/a%20b").expect("a URL");
    assert_eq!(
        unix.endpoints,
        [Endpoint::Unix {
            path: "/run/a b".into()
        }]
    );
    for wrong in [
        "",
        "http://a",
        "ticketing://",
        "ticketing://a:0",
        "ticketing://a:65536",
        "ticketing://a/b",
        "ticketing://[1.2.3.4]",
        "ticketing://a:+1",
        "ticketing+unix://a",
        "ticketing://a:1,,b:2",
    ] {
        assert!(Target::parse(wrong).is_err(), "{wrong}");
    }
}

/// REQ-ERROR-PASSWORD: error messages never reveal a password, no matter what is passed as the URL.
#[test]
fn no_error_repeats_a_password() {
    for url in [
        "ticketing://me:hush@a",
        "ticketing://me:hush",
        "ticketing://a?secret=hush",
        "ticketing://a;secret=hush",
        "ticketing+unix://me:hush@a/b",
        "redis://:hush@a/0",
        "https://a/?password=hush",
        "jdbc:postgresql://a/b?password=hush",
        "Password=hush;Endpoint=sb://a/",
        "me:hush@a",
        "hush",
    ] {
        let error = Target::parse(url).expect_err(url);
        assert!(!format!("{error} {error:?}").contains("hush"), "{error}");
        let builder = crate::Client::builder().url(url).secret("hush");
        assert!(!format!("{builder:?}").contains("hush"));
    }
}

#[test]
fn arguments_are_checked_before_anything_is_sent() {
    let mut rig = Rig::ready();
    let long = vec![b'k'; 129];
    let many: Vec<Vec<u8>> = (0..17u8).map(|byte| vec![byte]).collect();
    for keys in [vec![], vec![Vec::new()], vec![long], many] {
        let call = Call::default();
        let command = Command::Acquire {
            keys,
            limit: EXCLUSIVE,
            options: AcquireOptions::default(),
        };
        let error = rig
            .enter(|core, now| core.start(command, &call, now))
            .err()
            .expect("a refusal");
        assert_eq!(error.kind(), Kind::InvalidArgument);
    }
    rig.acquire("k", None, None);
    assert_eq!(
        rig.written(),
        ["acquire request_id=1 wait_ms=4294967295 lease_ms=30000 k"]
    );
}

/// Feeds the core a mix of valid frames and random bytes, truncated at random points. The core must
/// not panic or buffer more than one partial frame.
#[test]
fn hostile_bytes_end_the_connection_and_nothing_else() {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut draw = move |below: usize| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state % below as u64) as usize
    };
    for _ in 0..3000 {
        let (mut rig, _) = Rig::hold(None);
        rig.inspect("k");
        rig.written();
        for _ in 0..8 {
            let mut data: Vec<u8> = match draw(4) {
                0 => reply_frame(
                    "granted",
                    &[
                        ("request_id", draw(4) as u64),
                        ("token", draw(12) as u64),
                        ("waited_ms", draw(100_000) as u64),
                    ],
                    b"",
                ),
                1 => reply_frame(
                    "extended",
                    &[
                        ("request_id", draw(4) as u64),
                        ("lease_ms", draw(100_000) as u64),
                    ],
                    b"",
                ),
                2 => {
                    let mut frame = holders_frame(2, &vec![(3, "café;c/1".as_bytes()); draw(18)]);
                    let at = draw(frame.len());
                    frame[at] ^= draw(256) as u8;
                    frame
                }
                _ => (0..draw(40)).map(|_| draw(256) as u8).collect(),
            };
            if let Some(at) = data.len().checked_sub(1).map(|last| draw(2 * last + 1)) {
                data.truncate(at + draw(2));
            }
            rig.receive(&data);
            rig.written();
            assert!(
                rig.core.link.partial_frame.len() <= 1287,
                "one unfinished frame at most"
            );
        }
    }
}
