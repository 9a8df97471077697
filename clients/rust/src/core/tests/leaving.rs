//! Tests how the core releases, closes and warns.

use super::*;

const HOUR_MS: Option<u32> = Some(3_600_000);

/// REQ-BOUND-RELEASE REQ-BOUND-QUEUED
#[test]
fn an_unanswered_release_succeeds_at_the_reply_timeout_and_stays_queued() {
    let (mut rig, grant) = Rig::hold(HOUR_MS);
    let release = rig
        .start(Command::Release {
            ticket: grant.ticket,
        })
        .0;
    rig.written();
    rig.pass(9_999);
    assert!(rig.outcome(&release).is_none());
    rig.pass(1);
    assert!(matches!(rig.outcome(&release), Some(Ok(_))));
    assert_eq!(
        rig.logs
            .iter()
            .filter(|line| line.contains("stays queued"))
            .count(),
        1
    );
    rig.lose_connection();
    rig.welcome(0, b"");
    assert_eq!(rig.written(), ["release request_id=2 token=9 k"]);
    rig.reply("released", &[("request_id", 2)]);
    rig.unref_ticket(&grant);
    rig.expect_nothing_kept();
}

/// REQ-SHUT-OFFLINE
#[test]
fn close_reconnects_to_release() {
    for lost_first in [true, false] {
        let (mut rig, _) = Rig::hold(HOUR_MS);
        if lost_first {
            rig.lose_connection();
        }
        rig.start(Command::Close);
        rig.lose_connection();
        rig.pass(100);
        assert!(!rig.closed);
        rig.welcome(0, b"");
        assert_eq!(rig.written(), ["release request_id=2 token=9 k"]);
        rig.reply("released", &[("request_id", 2)]);
        assert!(rig.closed);
    }
}

/// REQ-EVENT-OWNKEY REQ-EVENT-QUIET
#[test]
fn waiting_for_a_key_that_the_client_holds_warns_once_after_ten_seconds() {
    let (mut rig, _) = Rig::hold(HOUR_MS);
    rig.logs.clear();
    rig.acquire("k", None, None);
    rig.pass(9_999);
    assert!(rig.logs.is_empty(), "{:?}", rig.logs);
    rig.pass(4_000);
    assert!(
        rig.logs.len() == 1 && rig.logs[0].contains("holds itself"),
        "{:?}",
        rig.logs
    );
}

/// REQ-EVENT-LONGWAIT
#[test]
fn long_waits_for_a_key_warn_once_until_they_have_all_ended() {
    let mut rig = Rig::ready();
    rig.logs.clear();
    let wait = |rig: &mut Rig, keys: &[&str]| {
        for key in keys {
            rig.acquire(key, None, None);
        }
        rig.written();
        rig.pass(10_000);
        rig.written();
        rig.reply("ping", &[("echo", 0)]);
        std::mem::take(&mut rig.logs)
    };
    let warning = |key| format!("still waiting for \"{key}\" after 10s");
    assert_eq!(
        wait(&mut rig, &["k", "k", "other"]),
        [warning("k"), warning("other")]
    );
    rig.reply("timed_out", &[("request_id", 1)]);
    assert_eq!(wait(&mut rig, &["k"]), [""; 0]);
    rig.reply("timed_out", &[("request_id", 2)]);
    rig.reply(
        "granted",
        &[("request_id", 4), ("token", 9), ("waited_ms", 10_000)],
    );
    assert_eq!(
        wait(&mut rig, &["k"]),
        [warning("k") + ", which this client holds itself (locks are not reentrant)"]
    );
}

/// REQ-EVENT-LONGWAIT
#[test]
fn waiting_for_a_semaphore_logs_no_warning() {
    let mut rig = Rig::ready();
    rig.logs.clear();
    rig.share("k", 3);
    rig.pass(14_000);
    assert_eq!(rig.logs, [""; 0]);
}

/// REQ-SHUT-EXITONLY
#[test]
fn a_drop_after_the_runtime_releases_unless_the_program_has_turned_the_option_off() {
    for (option, releases) in [(None, true), (Some(true), true), (Some(false), false)] {
        let (mut rig, grant) = Rig::hold(HOUR_MS);
        rig.core.settings.release_on_close = option;
        rig.enter(Core::close_at_exit);
        assert!(rig.closed && rig.core.take_close_warning().is_none());
        rig.enter(|core, now| core.drop_ticket(grant.ticket, now));
        assert_eq!(rig.core.has_pending_cleanup(), releases, "{option:?}");
    }
}

/// REQ-SHUT-OPTION REQ-SHUT-IDLE
#[test]
fn a_call_that_is_abandoned_during_a_close_releases_its_grant() {
    let mut rig = Rig::ready();
    rig.core.settings.release_on_close = None;
    let (call, request) = rig.start(Command::Acquire {
        keys: vec!["k".into()],
        limit: EXCLUSIVE,
        options: AcquireOptions::default(),
    });
    rig.written();
    rig.reply(
        "granted",
        &[("request_id", 1), ("token", 9), ("waited_ms", 0)],
    );
    rig.start(Command::Close);
    assert!(rig.written().is_empty() && !rig.closed);
    let outcome = rig.outcome(&call);
    rig.enter(|core, now| core.abandon(request.unwrap(), outcome, now));
    assert_eq!(rig.written(), ["release request_id=2 token=9 k"]);
    rig.reply("released", &[("request_id", 2)]);
    assert!(rig.closed && rig.core.take_close_warning().is_none());
    rig.expect_nothing_kept();
}
