//! Tests for limits, `inspect` and labels.

use super::*;
use crate::core::labels::{check_label, cut_name_warning, decode_name};
use crate::wire::constants_gen::{ERROR_FORBIDDEN, ERROR_UPGRADE_PENDING, HOLDER_LIMIT_SHARED};
use std::time::Duration;

#[test]
fn a_limit_chooses_the_frame_and_survives_a_reconnect() {
    let mut rig = Rig::ready();
    for limit in [1, 2, HOLDER_LIMIT_SHARED] {
        rig.share("k", limit);
    }
    rig.core.settings.key_prefix = b"team/".to_vec();
    rig.inspect("k");
    let frames = [
        "acquire request_id=1 wait_ms=4294967295 lease_ms=60000 k",
        "acquire_limited request_id=2 wait_ms=4294967295 lease_ms=60000 limit=2 k",
        "acquire_limited request_id=3 wait_ms=4294967295 lease_ms=60000 limit=65535 k",
        "inspect request_id=4 team/k",
    ];
    assert_eq!(rig.written(), frames);
    rig.version = 6;
    rig.redial();
    rig.welcome(0, b"");
    assert_eq!(rig.written(), frames);
}

#[test]
fn a_refusal_fails_one_call_and_keeps_the_connection() {
    for (code, kind) in [
        (ERROR_UPGRADE_PENDING, Kind::InvalidArgument),
        (ERROR_FORBIDDEN, Kind::Auth),
    ] {
        let mut rig = Rig::ready();
        let calls = [rig.share("k", 2), rig.inspect("k")];
        rig.written();
        for (id, call) in (1..).zip(calls) {
            assert!(rig.outcome(&call).is_none());
            rig.refuse(id, code.into());
            let error = rig.failed(&call);
            assert!(
                error.kind() == kind && error.text().ends_with("why"),
                "{error}"
            );
        }
        assert!(rig.disconnects.is_empty() && rig.written().is_empty());
        rig.expect_nothing_kept();
    }
}

#[test]
fn a_forbidden_renewal_is_logged_once() {
    let (mut rig, _) = Rig::hold(None);
    rig.logs.clear();
    for (id, ms) in [(2, 10_000), (3, 1_000)] {
        rig.pass(ms);
        assert!(
            rig.written()
                .iter()
                .any(|frame| frame.starts_with("extend"))
        );
        rig.refuse(id, ERROR_FORBIDDEN.into());
    }
    assert_eq!(
        rig.logs,
        ["could not renew the ticket for \"k\": forbidden: why"]
    );
}

#[test]
fn forbidden_instead_of_a_welcome_is_an_auth_error() {
    let mut rig = Rig::new(vec![host("a")]);
    rig.receive(&[&b"TICKET\x04\x05\x00\xff"[..], &[7; 16]].concat());
    rig.refuse(0, ERROR_FORBIDDEN.into());
    let (_, outcome) = rig.outcomes.pop_front().expect("the end of open");
    assert_eq!(outcome.err().expect("a failure").kind(), Kind::Auth);
}

#[test]
fn inspect_describes_each_holder() {
    let mut rig = Rig::ready();
    let call = rig.inspect("k");
    rig.written();
    rig.receive(&holders_frame(
        1,
        &[
            (1, "a;請求 1;go/1".as_bytes()),
            (7, b"plain"),
            (HOLDER_LIMIT_SHARED, b""),
        ],
    ));
    let Some(Ok(Value::Inspection(found))) = rig.outcome(&call) else {
        panic!("no inspection")
    };
    assert_eq!(
        (found.holder_count, found.waiter_count, found.paused_for),
        (20, 3, Duration::from_millis(250))
    );
    let holders: Vec<_> = found
        .holders
        .iter()
        .map(|h| (h.token, h.limit, h.shared, &*h.label, &*h.name))
        .collect();
    assert_eq!(
        holders,
        [
            (1, Some(1), false, "a;請求 1;go/1", "a;請求 1"),
            (2, Some(7), false, "plain", "plain"),
            (3, None, true, "", "")
        ]
    );
    assert_eq!(found.holders[0].remaining, Duration::from_millis(99));
    rig.expect_nothing_kept();
}

#[test]
fn a_malformed_list_ends_the_connection_and_the_inspect_is_resent() {
    let lists: [&[(u16, &[u8])]; 5] = [
        &[(0, b"a")],
        &[(2, b"\xff")],
        &[(2, b"\xc2\x85")],
        &[(2, &[b'a'; 65])],
        &[(2, &b"a"[..]); 17],
    ];
    for listed in lists {
        let mut rig = Rig::ready();
        let call = rig.inspect("k");
        rig.written();
        rig.receive(&holders_frame(1, listed));
        assert!(
            rig.disconnects.len() == 1 && rig.outcome(&call).is_none(),
            "{listed:?}"
        );
        rig.welcome(0, b"");
        assert_eq!(rig.written(), ["inspect request_id=1 k"]);
    }
}

#[test]
fn an_inspect_ends_on_reply_timeout_or_cancellation() {
    let mut rig = Rig::ready();
    let late = rig.inspect("k");
    let abandoned = rig
        .start(Command::Inspect { key: "k".into() })
        .1
        .expect("a request");
    rig.written();
    rig.enter(|core, now| core.abandon(abandoned, None, now));
    assert!(rig.written().is_empty());
    rig.pass(10_000);
    assert_eq!(rig.failed(&late).kind(), Kind::Connection);
    rig.receive(&[holders_frame(1, &[]), holders_frame(2, &[])].concat());
    assert!(rig.disconnects.is_empty());
    rig.expect_nothing_kept();
}

/// REQ-EVENT-OWNKEY
#[test]
fn the_own_key_warning_counts_every_ticket_of_a_key() {
    for released in 0..2 {
        let mut rig = Rig::ready();
        let grants = [1, 2].map(|id| {
            let call = rig.share("k", HOLDER_LIMIT_SHARED);
            rig.written();
            rig.reply(
                "granted",
                &[("request_id", id), ("token", id), ("waited_ms", 0)],
            );
            rig.granted(&call)
        });
        rig.start(Command::Release {
            ticket: grants[released].ticket,
        });
        rig.acquire("k", None, None);
        rig.pass(10_000);
        assert!(
            rig.logs.iter().any(|line| line.contains("holds itself")),
            "{:?}",
            rig.logs
        );
    }
}

#[test]
fn a_label_is_sanitised_and_truncated() {
    let tail = concat!(";rust/", env!("CARGO_PKG_VERSION"));
    assert_eq!(make_label("é b\n\u{85}"), format!("é b__{tail}"));
    let room = 64 - tail.len();
    let cut = "請".repeat(room / 3 - 1) + "…";
    assert_eq!(make_label(&"請".repeat(70)), cut + tail);
    let longest = "n".repeat(room);
    assert_eq!(make_label(&longest), format!("{longest}{tail}"));
    assert_eq!(cut_name_warning(&longest), None);
    let cut = "n".repeat(room - 3) + "…";
    let warning = format!(
        "the name \"{longest}_\" is too long, so others see it as \"{cut}\"; use at most {room} bytes"
    );
    assert_eq!(cut_name_warning(&(longest + "\n")), Some(warning));
    assert!(check_label("é b").is_ok());
    for wrong in ["", "a\tb", "\u{7f}", "\u{9f}", &"é".repeat(33)] {
        assert!(check_label(wrong).is_err(), "{wrong:?}");
    }
    assert_eq!(decode_name(b"a\xe8\xab-\xff\xef\xbf\xbd"), "a_-_\u{fffd}");
}
