//! Tests the causes that are added to the message of an expiry.

use super::*;

const LOST: &str = "the ticket for \"k\" with token 9 is lost";
const NOT_CONFIRMED: &str = "no renewal was confirmed in time";

fn ran_late(seconds: &str) -> String {
    format!("the client ran at least {seconds} s late, because the program was blocked or paused")
}

impl Rig {
    /// Like `hold`, with automatic renewal. A lease of 6 s is renewed after 2 s, and expires after
    /// 5.988 s.
    fn hold_renewed(lease_ms: u32) -> (Self, Grant) {
        let mut rig = Self::ready();
        rig.core.settings.defaults.lease_ms = Some(lease_ms);
        let call = rig.acquire("k", None, None);
        rig.written();
        rig.reply(
            "granted",
            &[("request_id", 1), ("token", 9), ("waited_ms", 0)],
        );
        let grant = rig.granted(&call);
        (rig, grant)
    }

    /// Advances the clock, and only then lets the core handle its deadlines.
    fn block(&mut self, ms: i64) {
        self.now += ms * NS_PER_MS;
        self.enter(Core::on_time);
    }

    fn confirm_first_renewal(&mut self) {
        self.written();
        self.reply("extended", &[("request_id", 2), ("lease_ms", 6000)]);
    }

    fn fail_round(&mut self) {
        self.redial();
        self.redial();
        assert!(self.core.round_failure.is_some());
    }

    fn loss_text(&self, grant: &Grant) -> String {
        let error = self.core.ticket_error(grant.ticket, self.now);
        error.expect("a loss").to_string()
    }

    /// Checks the ticket's error and the log line.
    #[track_caller]
    fn expect_loss(&self, grant: &Grant, ending: &str) {
        let text = format!("{LOST} {ending}");
        assert_eq!(self.loss_text(grant), text);
        assert!(self.logs.contains(&text), "{:?}", self.logs);
    }

    #[track_caller]
    fn expect_expiry(&self, grant: &Grant, cause: &str) {
        self.expect_loss(grant, &format!("(expired): {cause}"));
    }
}

#[test]
fn an_expiry_says_that_renewal_is_off() {
    let (mut rig, grant) = Rig::hold(Some(6000));
    rig.block(60_000);
    rig.expect_expiry(
        &grant,
        "its lease ended, and automatic renewal (auto_extend) is off",
    );
}

#[test]
fn an_unanswered_extend_is_not_blamed_on_the_option() {
    let (mut rig, grant) = Rig::hold(Some(6000));
    let (extend, _) = rig.start(Command::Extend {
        ticket: grant.ticket,
        lease_ms: None,
    });
    rig.block(9000);
    rig.expect_expiry(&grant, NOT_CONFIRMED);
    assert_eq!(rig.failed(&extend).to_string(), rig.loss_text(&grant));
}

#[test]
fn an_expiry_blames_the_program_from_a_sixth_of_the_lease() {
    let cases: [(u32, &[i64], Option<&str>); 7] = [
        (6000, &[], None),
        (6000, &[6299], Some("4.2")),
        (6000, &[3000], Some("1.0")),
        (6000, &[2999], None),
        (6000, &[2600, 3988], Some("1.2")), // Two steps add up.
        (600, &[300, 398], None),           // Delays of up to 100 ms don't.
        (600, &[301], Some("0.1")),
    ];
    for (lease_ms, steps, late) in cases {
        let (mut rig, grant) = Rig::hold_renewed(lease_ms);
        for &step in steps {
            rig.block(step);
        }
        rig.pass(6000);
        rig.expect_expiry(&grant, &late.map_or(NOT_CONFIRMED.into(), ran_late));
    }
}

#[test]
fn a_confirmed_renewal_forgets_lateness() {
    let (mut rig, grant) = Rig::hold_renewed(6000);
    rig.block(4000);
    rig.confirm_first_renewal();
    rig.pass(6000);
    assert!(rig.core.round_failure.is_none());
    rig.expect_expiry(&grant, NOT_CONFIRMED);
}

#[test]
fn a_dead_server_is_not_blamed_on_a_late_program() {
    let (mut rig, grant) = Rig::hold_renewed(6000);
    rig.fail_round();
    rig.block(60_000);
    rig.expect_expiry(&grant, NOT_CONFIRMED);
}

#[test]
fn a_confirmed_renewal_forgets_an_outage() {
    let (mut rig, grant) = Rig::hold_renewed(6000);
    rig.fail_round();
    rig.welcome(0, b"");
    rig.confirm_first_renewal();
    rig.block(7000);
    rig.expect_expiry(&grant, &ran_late("5.0"));
}

#[test]
fn only_the_notice_of_an_ended_lease_gets_a_cause() {
    let lease_over = format!("(lease_over): {}", ran_late("5.0"));
    for (code, ending) in [(1, &*lease_over), (2, "(operator)"), (3, "(other_client)")] {
        let (mut rig, grant) = Rig::hold_renewed(6000);
        rig.now += 7 * NS_PER_S;
        rig.reply("dropped", &[("token", 9), ("reason", code)]);
        rig.expect_loss(&grant, ending);
    }
}

#[test]
fn an_expiry_has_its_cause_before_the_core_notices() {
    let (mut rig, grant) = Rig::hold_renewed(6000);
    rig.now += 7 * NS_PER_S;
    assert_eq!(
        rig.loss_text(&grant),
        format!("{LOST} (expired): {}", ran_late("5.0"))
    );
    rig.block(1000);
    rig.pass(1000); // The text no longer changes.
    rig.expect_expiry(&grant, &ran_late("6.0"));
}

#[test]
fn a_grant_that_is_read_too_late_says_so() {
    let mut rig = Rig::ready();
    let call = rig.acquire("k", Some(100), None);
    rig.written();
    rig.now += NS_PER_S;
    rig.reply(
        "granted",
        &[("request_id", 1), ("token", 9), ("waited_ms", 0)],
    );
    assert_eq!(
        rig.failed(&call).to_string(),
        format!("{LOST} (expired): its lease had ended when the client read the grant")
    );
}
