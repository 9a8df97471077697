//! Tests the exact times and the order in which the core looks for a new leader. The keep-alive
//! interval is 5 s.

use super::*;

/// Returns a rig whose leader is `a`, and has just been sent a request.
fn waiting(names: &[&str]) -> Rig {
    let mut rig = Rig::new(names.iter().copied().map(host).collect());
    rig.slot = Some(0);
    rig.welcome(1, b"a:5225");
    rig.acquire("k", None, None);
    rig.written();
    rig
}

/// Checks that the next attempt begins after exactly `ms`, and goes to `name`.
fn expect_attempt(rig: &mut Rig, ms: i64, name: &str) {
    let before = rig.connects.len();
    rig.pass(ms - 1);
    assert_eq!(rig.connects.len(), before);
    rig.pass(1);
    assert_eq!(rig.connects[before..], [(rig.serial(), host(name))]);
}

/// REQ-ALIVE-EARLY
#[test]
fn an_early_ping_waits_for_silence_and_requests_leave_the_timer_alone() {
    let mut rig = waiting(&["a", "b"]);
    let due_ns = rig.core.deadlines.next_ns();
    rig.pass(600);
    rig.reply("timed_out", &[("request_id", 1)]);
    rig.acquire("k", None, None);
    rig.written();
    assert_eq!(rig.core.deadlines.next_ns(), due_ns);
    rig.pass(624);
    assert!(rig.written().is_empty());
    rig.pass(1);
    assert_eq!(rig.written(), ["ping echo=0"]);
}

/// REQ-SCOUT-START REQ-SCOUT-WHERE REQ-SCOUT-AGAIN REQ-SCOUT-LEAVE
#[test]
fn scouts_take_turns_until_a_node_names_a_new_leader() {
    let mut rig = waiting(&["a", "b", "c"]);
    expect_attempt(&mut rig, 625 + 2500, "b");
    rig.slot = Some(1);
    rig.welcome(2, b"a:5225");
    expect_attempt(&mut rig, 2500, "c");
    rig.lose_connection();
    expect_attempt(&mut rig, 625, "b");
    rig.service = 1;
    rig.welcome(1, b"b:5225");
    assert_eq!(
        (rig.disconnects.contains(&1), &rig.events[..]),
        (false, &["connected"][..])
    );
    rig.service = 0;
    rig.welcome(2, b"d:5225");
    assert!(rig.disconnects.contains(&1));
    assert_eq!(rig.connects.last(), Some(&(6, host("d"))));
}

/// REQ-SCOUT-WHERE REQ-SCOUT-SLOT REQ-SCOUT-END
#[test]
fn a_scout_tries_the_addresses_of_the_only_name_and_ends_when_the_leader_speaks() {
    let mut rig = waiting(&["a"]);
    expect_attempt(&mut rig, 625 + 2500, "a");
    let addresses = ["127.0.0.1:0", "127.0.0.2:0"].map(|address| address.parse().unwrap());
    rig.enter(|core, now| core.resolving(2, now));
    rig.enter(|core, now| core.resolved("a", &addresses, now));
    rig.greet();
    let second = "127.0.0.2:5225".parse().ok();
    assert_eq!((rig.scout_hellos.len(), rig.address), (0, second));
    rig.slot = Some(1);
    rig.greet();
    assert_eq!(rig.scout_hellos.len(), 1);
    let pong = reply_frame("ping", &[("echo", 0)], b"");
    rig.enter(|core, now| core.receive(1, &pong, now));
    rig.pass(4_999);
    assert_eq!(
        (rig.connects.len(), &rig.disconnects[..]),
        (4, &[2, 3, 4][..])
    );
}

/// REQ-ALIVE-STOPPED REQ-ALIVE-DEAD
#[test]
fn a_late_timer_postpones_the_silence_check_only_once() {
    let mut rig = waiting(&["a", "b"]);
    rig.pass(625);
    assert_eq!(rig.written(), ["ping echo=0"]);
    for disconnects in [0, 1] {
        rig.now += 20 * NS_PER_S;
        rig.enter(Core::on_time);
        assert_eq!(rig.disconnects.len(), disconnects);
    }
}
