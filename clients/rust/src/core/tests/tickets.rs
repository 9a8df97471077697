//! Tests the life cycles of calls and tickets.

use super::*;

#[test]
fn a_key_is_acquired_extended_and_released() {
    let (mut rig, grant) = Rig::hold(None);
    rig.pass(10_000);
    assert_eq!(
        rig.written(),
        [
            "ping echo=0",
            "extend request_id=2 token=9 lease_ms=30000 k"
        ]
    );
    rig.reply("ping", &[("echo", 0)]);
    rig.reply("extended", &[("request_id", 2), ("lease_ms", 30_000)]);
    let release = rig
        .start(Command::Release {
            ticket: grant.ticket,
        })
        .0;
    assert_eq!(rig.written(), ["release request_id=3 token=9 k"]);
    rig.reply("released", &[("request_id", 3)]);
    assert!(matches!(rig.outcome(&release), Some(Ok(_))));
    assert_eq!(rig.events, ["connected", "granted", "extended", "released"]);
    rig.unref_ticket(&grant);
    rig.expect_nothing_kept();
}

#[test]
fn expiry_counts_from_the_send_time_minus_the_drift_margin() {
    let mut rig = Rig::ready();
    let call = rig.acquire("k", Some(10_000), None);
    rig.written();
    let sent = rig.now;
    rig.pass(300);
    rig.reply(
        "granted",
        &[("request_id", 1), ("token", 9), ("waited_ms", 200)],
    );
    let grant = rig.granted(&call);
    let lasts = 10_200 * NS_PER_MS;
    assert_eq!(
        rig.core.expires_ns(grant.ticket),
        sent + lasts - lasts / 500
    );
}

#[test]
fn a_loss_is_reported_once_with_its_reason() {
    for (dropped, reason) in [(Some(2), LostReason::Operator), (None, LostReason::Expired)] {
        let (mut rig, grant) = Rig::hold(Some(1000));
        match dropped {
            Some(code) => rig.reply("dropped", &[("token", 9), ("reason", code)]),
            None => rig.pass(1000),
        }
        let error = rig
            .core
            .ticket_error(grant.ticket, rig.now)
            .expect("a loss");
        assert_eq!(
            (error.kind(), error.lost_reason()),
            (Kind::Lost, Some(reason))
        );
        assert_eq!(rig.events.iter().filter(|kind| **kind == "lost").count(), 1);
        let extend = rig
            .start(Command::Extend {
                ticket: grant.ticket,
                lease_ms: None,
            })
            .0;
        assert_eq!(rig.failed(&extend).kind(), Kind::Lost);
        let release = rig
            .start(Command::Release {
                ticket: grant.ticket,
            })
            .0;
        if dropped.is_some() {
            assert!(
                rig.written().is_empty(),
                "nothing is sent after the server said that it ended"
            );
        } else {
            assert_eq!(rig.written(), ["release request_id=2 token=9 k"]);
            rig.reply("not_held", &[("request_id", 2)]);
        }
        assert_eq!(rig.failed(&release).kind(), Kind::Lost);
    }
}

#[test]
fn a_release_after_close_does_not_hang() {
    let (mut rig, old) = Rig::hold(Some(1000));
    let call = rig.acquire("new", Some(100_000), None);
    rig.written();
    rig.reply(
        "granted",
        &[("request_id", 2), ("token", 10), ("waited_ms", 0)],
    );
    let new = rig.granted(&call);
    for ticket in [old.ticket, new.ticket] {
        rig.now = rig.core.expires_ns(ticket); // A minute later, the core forgets the first.
        assert!(rig.core.mark_lost_if_expired(ticket, rig.now));
    }
    rig.enter(|core, now| core.close(None, now));
    let release = rig.start(Command::Release { ticket: old.ticket }).0;
    assert_eq!(rig.failed(&release).kind(), Kind::Lost);
}

#[test]
fn a_reconnect_resends_pending_requests_and_revalidates_tickets() {
    let (mut rig, grant) = Rig::hold(Some(60_000));
    let waiting = rig.acquire("other", None, None);
    assert_eq!(rig.written().len(), 1);
    rig.redial();
    rig.welcome(0, b"");
    let sent = rig.written();
    assert_eq!(
        sent,
        [
            "acquire request_id=2 wait_ms=4294967295 lease_ms=30000 other",
            "extend request_id=3 token=9 lease_ms=1 k"
        ]
    );
    rig.reply("not_held", &[("request_id", 3)]);
    let error = rig
        .core
        .ticket_error(grant.ticket, rig.now)
        .expect("a loss");
    assert_eq!(error.lost_reason(), Some(LostReason::NotHeld));
    rig.reply(
        "granted",
        &[("request_id", 2), ("token", 10), ("waited_ms", 0)],
    );
    rig.granted(&waiting);
}

#[test]
fn a_resent_release_succeeds_on_not_held() {
    let (mut rig, grant) = Rig::hold(Some(60_000));
    let release = rig
        .start(Command::Release {
            ticket: grant.ticket,
        })
        .0;
    rig.written();
    rig.redial();
    rig.welcome(0, b"");
    assert_eq!(rig.written(), ["release request_id=2 token=9 k"]);
    rig.reply("not_held", &[("request_id", 2)]);
    assert!(matches!(rig.outcome(&release), Some(Ok(_))));
}

#[test]
fn an_abandoned_acquire_is_cancelled_if_it_was_sent() {
    let mut rig = Rig::ready();
    let options = AcquireOptions::default();
    for sent in [false, true] {
        let (_, request) = rig.start(Command::Acquire {
            keys: vec![b"k".to_vec()],
            limit: EXCLUSIVE,
            options,
        });
        if sent {
            rig.written();
        }
        rig.enter(|core, now| core.abandon(request.expect("a request"), None, now));
        let wanted: &[&str] = if sent {
            &["cancel request_id=3 acquire_id=2 k"]
        } else {
            &[]
        };
        assert_eq!(rig.written(), wanted);
    }
    // A grant that arrives after the cancel was sent is ignored.
    rig.reply(
        "granted",
        &[("request_id", 2), ("token", 9), ("waited_ms", 0)],
    );
    rig.reply("cancelled", &[("request_id", 3)]);
    assert!(rig.outcomes.is_empty());
    rig.expect_nothing_kept();
}

#[test]
fn a_grant_that_its_caller_does_not_see_is_released() {
    let mut rig = Rig::ready();
    let (call, request) = rig.start(Command::Acquire {
        keys: vec![b"k".to_vec()],
        limit: EXCLUSIVE,
        options: AcquireOptions::default(),
    });
    rig.written();
    rig.reply(
        "granted",
        &[("request_id", 1), ("token", 9), ("waited_ms", 0)],
    );
    let outcome = rig.outcome(&call);
    rig.enter(|core, now| core.abandon(request.expect("a request"), outcome, now));
    assert_eq!(rig.written(), ["release request_id=2 token=9 k"]);
    rig.reply("released", &[("request_id", 2)]);
    rig.expect_nothing_kept();
}

#[test]
fn a_wait_times_out_locally_if_no_server_replies() {
    for connected in [true, false] {
        let mut rig = Rig::ready();
        let call = rig.acquire("k", None, Some(2000));
        rig.written();
        if !connected {
            rig.lose_connection();
        }
        rig.pass(1999);
        assert!(rig.outcome(&call).is_none());
        rig.pass(if connected { 1001 } else { 1 });
        assert_eq!(rig.failed(&call).kind(), Kind::Timeout);
        if connected {
            assert_eq!(rig.written(), ["cancel request_id=2 acquire_id=1 k"]);
        }
    }
}

#[test]
fn a_try_without_an_answer_fails() {
    let mut rig = Rig::ready();
    let call = rig.acquire("k", None, Some(0));
    rig.written();
    rig.pass(9_000);
    rig.reply("ping", &[("echo", 0)]);
    rig.written();
    rig.pass(1_000);
    let error = rig.failed(&call);
    assert!(
        error.kind() == Kind::Connection && error.is_timeout(),
        "{error}"
    );
}

#[test]
fn a_grant_after_a_long_wait_is_confirmed_before_delivery() {
    let mut rig = Rig::ready();
    let call = rig.acquire("k", Some(1000), None);
    rig.written();
    rig.reply(
        "granted",
        &[("request_id", 1), ("token", 9), ("waited_ms", 60_000)],
    );
    assert!(rig.outcome(&call).is_none());
    assert_eq!(
        rig.written(),
        ["extend request_id=2 token=9 lease_ms=1000 k"]
    );
    let sent = rig.now;
    rig.reply("extended", &[("request_id", 2), ("lease_ms", 1000)]);
    let grant = rig.granted(&call);
    assert_eq!(rig.core.expires_ns(grant.ticket), sent + 998 * NS_PER_MS);
}

#[test]
fn closing_cancels_what_waits_and_releases_what_is_held_in_order() {
    let (mut rig, grant) = Rig::hold(None);
    let waiting = rig.acquire("k2", None, None);
    rig.written();
    let close = rig.start(Command::Close).0;
    assert_eq!(
        rig.written(),
        [
            "release request_id=3 token=9 k",
            "cancel request_id=4 acquire_id=2 k2"
        ]
    );
    assert_eq!(rig.failed(&waiting).kind(), Kind::Closed);
    let loss = rig
        .core
        .ticket_error(grant.ticket, rig.now)
        .expect("REQ-SHUT-LOST");
    assert_eq!(loss.lost_reason(), Some(LostReason::Closed));
    rig.reply("released", &[("request_id", 3)]);
    assert!(!rig.closed);
    rig.reply("cancelled", &[("request_id", 4)]);
    assert!(rig.closed && matches!(rig.outcome(&close), Some(Ok(_))));
}

#[test]
fn a_close_that_has_no_answer_ends_after_a_second() {
    let (mut rig, _) = Rig::hold(None);
    let close = rig.start(Command::Close).0;
    rig.pass(999);
    assert!(!rig.closed);
    rig.pass(1);
    assert!(rig.closed && rig.outcome(&close).is_some());
}

/// REQ-HANDOVER-ENDS REQ-HANDOVER-UNANSWERED: a hand-over completes immediately, and pending extend
/// calls fail with `NotHeld`.
#[test]
fn a_hand_over_is_immediate() {
    let (mut rig, grant) = Rig::hold(None);
    let command = || Command::Extend {
        ticket: grant.ticket,
        lease_ms: None,
    };
    let extends = [rig.start(command()).0, rig.start(command()).0];
    rig.written();
    let reference = rig.enter(|core, now| core.hand_over(grant.ticket, now));
    assert_eq!(reference.expect("a reference"), "9:k");
    for extend in &extends {
        assert_eq!(rig.failed(extend).kind(), Kind::NotHeld);
    }
    let twice = rig.enter(|core, now| core.hand_over(grant.ticket, now));
    assert_eq!(twice.expect_err("a second hand-over").kind(), Kind::NotHeld);
    // Replies still in flight are ignored, and nothing more is sent for the ticket.
    rig.reply("extended", &[("request_id", 2), ("lease_ms", 30_000)]);
    rig.reply("dropped", &[("token", 9), ("reason", 1)]);
    rig.enter(|core, now| core.release_ticket(grant.ticket, None, now));
    rig.pass(14_000);
    assert_eq!(rig.written(), ["ping echo=0"]);
    assert_eq!(rig.events, ["connected", "granted"]);
    assert!(rig.disconnects.is_empty());
    rig.unref_ticket(&grant);
    rig.expect_nothing_kept();
}

#[test]
fn an_extend_that_is_unanswered_at_a_hand_over_is_not_sent_again() {
    let (mut rig, grant) = Rig::hold(None);
    rig.start(Command::Extend {
        ticket: grant.ticket,
        lease_ms: None,
    });
    rig.written();
    rig.enter(|core, now| core.hand_over(grant.ticket, now))
        .expect("a reference");
    rig.redial();
    rig.welcome(0, b"");
    assert!(rig.written().is_empty());
}

/// REQ-DEFAULT-FIXED
#[test]
fn a_lease_is_renewed_unless_auto_extend_is_off() {
    for (of_client, of_call, renewals) in [
        (None, None, 2),
        (None, Some(false), 0),
        (Some(false), None, 0),
        (Some(false), Some(true), 2),
    ] {
        let mut rig = Rig::ready();
        rig.core.settings.defaults.auto_extend = of_client;
        let options = AcquireOptions {
            lease_ms: Some(3000),
            wait_ms: None,
            auto_extend: of_call,
        };
        rig.start(Command::Acquire {
            keys: vec!["a".into()],
            limit: EXCLUSIVE,
            options,
        });
        rig.start(Command::Adopt {
            reference: "8:b".into(),
            options,
        });
        rig.written();
        rig.reply(
            "granted",
            &[("request_id", 1), ("token", 7), ("waited_ms", 0)],
        );
        rig.reply("extended", &[("request_id", 2), ("lease_ms", 3000)]);
        rig.pass(1000);
        assert_eq!(rig.written().len(), renewals, "{of_client:?} {of_call:?}");
    }
}
