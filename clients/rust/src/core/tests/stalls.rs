//! Tests a client that could not run for a while.

use super::*;
use crate::wire::constants_gen::WAIT_MS_TRY;
use std::time::{Duration, Instant};

impl Rig {
    fn stall(&mut self, ms: i64) {
        self.now += ms * NS_PER_MS;
        self.enter(|core, _| core.stalled(ms * NS_PER_MS));
        self.enter(Core::on_time);
    }
}

/// REQ-HOST-STALL
#[test]
fn a_stall_prolongs_the_greeting_timeout() {
    let mut rig = Rig::new(vec![host("a")]);
    rig.pass(1_000);
    rig.stall(60_000);
    rig.pass(1_999);
    assert!(rig.disconnects.is_empty());
    rig.pass(1);
    assert!(
        matches!(rig.outcomes.pop_front(), Some((_, Err(error))) if error.to_string().contains("no greeting"))
    );
}

/// REQ-HOST-STALL
#[test]
fn a_stall_prolongs_the_reply_timeout_of_earlier_calls_only() {
    let mut rig = Rig::ready();
    let before = rig.acquire("a", None, Some(WAIT_MS_TRY));
    let waiting = rig.acquire("b", None, Some(9_000));
    rig.stall(60_000);
    rig.reply("ping", &[("echo", 0)]);
    let after = rig.acquire("c", None, Some(WAIT_MS_TRY));
    rig.pass(9_999);
    assert!(rig.outcomes.is_empty() && rig.disconnects.is_empty());
    rig.pass(1);
    let kinds = [before, waiting, after].map(|call| rig.failed(&call).kind());
    assert_eq!(kinds, [Kind::Connection, Kind::Timeout, Kind::Connection]);
}

/// REQ-HOST-STALL
#[test]
fn after_a_stall_the_client_pings_before_it_drops_a_silent_connection() {
    let mut rig = Rig::ready();
    rig.stall(60_000);
    assert_eq!(rig.written().len(), 1);
    rig.pass(4_999);
    assert!(rig.disconnects.is_empty());
    rig.pass(1);
    assert_eq!(rig.disconnects.len(), 1);
}

/// REQ-HOST-STALL REQ-ALIVE-DEAD
#[test]
fn the_first_try_after_a_thaw_succeeds_although_the_connection_has_died() {
    let mut rig = Rig::ready();
    rig.stall(60_000);
    let call = rig.acquire("k", None, Some(WAIT_MS_TRY));
    let ping_and_acquire = rig.written();
    rig.pass(5_000);
    assert_eq!(rig.disconnects.len(), 1);
    rig.welcome(0, b"");
    assert_eq!(rig.written(), ping_and_acquire[1..]);
    rig.reply(
        "granted",
        &[("request_id", 1), ("token", 9), ("waited_ms", 0)],
    );
    rig.granted(&call);
}

/// REQ-HOST-STALL
#[test]
fn a_stall_prolongs_the_wait_for_the_reply_to_a_ping() {
    let mut rig = Rig::ready();
    rig.pass(6_000);
    assert_eq!(rig.written(), ["ping echo=0"]);
    rig.stall(60_000);
    rig.pass(3_999);
    assert!(rig.disconnects.is_empty());
    rig.pass(1);
    assert_eq!(rig.disconnects.len(), 1);
}

/// REQ-HOST-STALL REQ-SHUT-BOUND: the first round began before the call, when the server may have
/// been down.
#[test]
fn stalls_prolong_close_until_a_round_of_its_own_fails() {
    for (failed_rounds, stall_ms, stalls) in
        [(0, 1_000, 5), (1, 1_000, 5), (2, 1_000, 2), (0, 60_000, 2)]
    {
        let (mut rig, _) = Rig::hold(Some(600_000));
        rig.lose_connection();
        rig.pass(200);
        rig.enter(|core, now_ns| core.close(None, now_ns));
        for _ in 0..failed_rounds {
            rig.lose_connection();
            rig.pass(200);
        }
        for _ in 0..stalls {
            assert!(!rig.core.has_ended());
            rig.stall(stall_ms);
        }
        assert!(rig.core.has_ended());
    }
}

/// REQ-HOST-EXPIRED
#[test]
fn a_stall_does_not_prolong_a_lease() {
    let (mut rig, _) = Rig::hold(Some(5_000));
    rig.stall(5_000);
    assert_eq!(rig.events.last(), Some(&"lost"));
}

/// REQ-HOST-EXPIRED: a fake client has no timer, like a client in a forked child.
#[test]
fn wait_lost_sees_the_end_of_the_lease_without_a_timer() {
    let fake = crate::FakeClient::new();
    let ticket = fake.blocking().acquire("k").wait().unwrap();
    fake.client().guard().driver.enter(|inner, now_ns| {
        let key = inner.core.held[&ticket.token()];
        inner.core.tickets[key].expires_ns = now_ns + 20 * NS_PER_MS;
    });
    let (began, timeout) = (Instant::now(), Duration::from_mins(1));
    let error = ticket.wait_lost(timeout).expect("a loss");
    assert!(began.elapsed() < timeout);
    assert_eq!(error.lost_reason(), Some(LostReason::Expired));
}
