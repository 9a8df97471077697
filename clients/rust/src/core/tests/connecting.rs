//! Tests for endpoint selection, reconnection and the handling of unresponsive servers.

use super::*;

#[test]
fn a_round_goes_over_the_endpoints_and_names_each_error() {
    let mut rig = Rig::new(vec![host("a"), host("b")]);
    rig.lose_connection();
    rig.lose_connection();
    let (_, outcome) = rig.outcomes.pop_front().expect("the end of open");
    let error = outcome.err().expect("a failure");
    assert_eq!(error.kind(), Kind::Connection);
    assert!(
        error.to_string().contains("a:5225: cut; b:5225: cut"),
        "{error}"
    );
    assert!(rig.closed);
}

/// REQ-SERVICE-SINGLE
#[test]
fn a_single_server_among_several_endpoints_is_passed_over() {
    let mut rig = Rig::new(vec![host("a"), host("b")]);
    rig.welcome(0, b"");
    assert!(rig.outcomes.is_empty());
    rig.welcome(1, b"");
    assert!(matches!(rig.outcomes.pop_front(), Some((_, Ok(_)))));

    let mut rig = Rig::new(vec![host("a"), host("b")]);
    rig.welcome(0, b"");
    rig.welcome(0, b"");
    let error = rig.failed_open();
    let reason = "b:5225: it is a single server, but the URL has several endpoints";
    assert_eq!(error.kind(), Kind::Connection);
    assert!(error.text().contains(reason), "{error}");
}

/// REQ-CONN-VERSION
#[test]
fn a_server_without_version_5_gets_no_hello() {
    for (low, high) in [(3, 4), (6, 7)] {
        let mut rig = Rig::new(vec![host("a")]);
        rig.receive(&[&b"TICKET"[..], &[low, high, 0, 0xff], &[7; 16]].concat());
        assert!(rig.written().is_empty());
        let error = rig.failed_open();
        let end = format!("no common version: the server speaks {low} to {high}, this client 5");
        assert!(error.text().ends_with(&end), "{error}");
    }
}

#[test]
fn a_cancelled_open_logs_the_failures_so_far() {
    for (failures, expected) in [
        (0, None),
        (1, Some("a:5225: cut")),
        (2, Some("a:5225: cut; b:5225: cut")),
    ] {
        let mut rig = Rig::new(vec![host("a"), host("b")]);
        rig.core.opening_until_ns += 60 * NS_PER_S;
        (0..failures).for_each(|_| rig.lose_connection());
        rig.pass(100);
        assert_eq!((rig.connects.len(), rig.logs.len()), (failures + 1, 0));
        rig.enter(|core, now| core.close(None, now));
        let expected = expected
            .map(|text| format!("connecting was cancelled: no server could be reached: {text}"));
        assert_eq!(rig.logs, expected.as_slice());
    }
}

#[test]
fn a_follower_sends_the_client_to_its_leader() {
    let mut rig = Rig::new(vec![host("a"), host("b")]);
    rig.welcome(2, b"c:7");
    assert_eq!(
        rig.connects.last().expect("an attempt").1,
        Endpoint::Tcp {
            host: "c".into(),
            port: 7
        }
    );
    rig.welcome(1, b"c:7");
    assert!(matches!(rig.outcomes.pop_front(), Some((_, Ok(_)))));
}

#[test]
fn a_silent_server_is_pinged_and_then_disconnected() {
    let mut rig = Rig::ready();
    rig.pass(5_000);
    assert_eq!(rig.written(), ["ping echo=0"]);
    rig.pass(9_999);
    assert!(rig.written().is_empty() && rig.disconnects.is_empty());
    rig.pass(1);
    assert_eq!(rig.disconnects.len(), 1);
}

impl Rig {
    /// Makes the current server reject the secret.
    fn refuse_secret(&mut self) {
        self.receive(&[&b"TICKET\x04\x05\x00\xff"[..], &[7; 16]].concat());
        self.written();
        self.refuse(0, 3);
    }
}

/// REQ-CONNECT-AUTH, -AUTHKEEP and -AUTHRETRY: rotating the secret must not leave keys locked.
#[test]
fn an_auth_error_fails_calls_and_keeps_their_cleanups() {
    let (mut rig, grant) = Rig::hold(Some(60_000));
    let waiting = rig.acquire("other", None, None);
    let extend = rig
        .start(Command::Extend {
            ticket: grant.ticket,
            lease_ms: None,
        })
        .0;
    let deferred = rig
        .start(Command::Extend {
            ticket: grant.ticket,
            lease_ms: None,
        })
        .0;
    let ping = rig.start(Command::Ping).0;
    rig.written();
    let never_sent = rig.acquire("unsent", None, None);
    let release = rig
        .start(Command::Release {
            ticket: grant.ticket,
        })
        .0;
    rig.redial();
    rig.refuse_secret();
    for call in [&waiting, &ping, &never_sent, &release] {
        assert_eq!(rig.failed(call).kind(), Kind::Auth);
    }
    for call in [&extend, &deferred] {
        assert!([Kind::Auth, Kind::NotHeld].contains(&rig.failed(call).kind()));
    }
    // A second release call waits for the original release request. Like the first call, it fails
    // when the server rejects the secret.
    let attempts = rig.connects.len();
    let again = rig
        .start(Command::Release {
            ticket: grant.ticket,
        })
        .0;
    assert!(rig.outcome(&again).is_none());
    assert_eq!(
        rig.connects.len(),
        attempts + 1,
        "a call begins a round at once"
    );
    rig.refuse_secret();
    assert_eq!(rig.failed(&again).kind(), Kind::Auth);
    let last = rig
        .start(Command::Release {
            ticket: grant.ticket,
        })
        .0;
    rig.welcome(0, b"");
    assert_eq!(
        rig.written(),
        [
            "release request_id=6 token=9 k",
            "cancel request_id=7 acquire_id=2 other"
        ]
    );
    rig.reply("released", &[("request_id", 6)]);
    rig.reply("cancelled", &[("request_id", 7)]);
    assert!(matches!(rig.outcome(&last), Some(Ok(_))));
    rig.unref_ticket(&grant);
    rig.expect_nothing_kept();
}

#[test]
fn an_auth_error_fails_every_extend_but_keeps_the_ticket() {
    let (mut rig, grant) = Rig::hold(None);
    let command = || Command::Extend {
        ticket: grant.ticket,
        lease_ms: None,
    };
    let extends = [rig.start(command()).0, rig.start(command()).0];
    rig.written();
    rig.redial();
    rig.refuse_secret();
    for extend in &extends {
        assert_eq!(rig.failed(extend).kind(), Kind::Auth);
    }
    rig.pass(1000);
    rig.welcome(0, b"");
    assert_eq!(
        rig.written(),
        ["extend request_id=3 token=9 lease_ms=30000 k"]
    );
}

#[test]
fn an_auth_error_is_retried_every_second_while_a_cleanup_is_pending() {
    for (lease_ms, rounds) in [(1000, 40), (60_000, 60)] {
        let (mut rig, grant) = Rig::hold(Some(lease_ms));
        rig.start(Command::Release {
            ticket: grant.ticket,
        });
        rig.written();
        rig.redial();
        let first = rig.connects.len();
        rig.refuse_secret();
        while rig.connects.len() < first + 100 {
            let before = rig.connects.len();
            rig.pass(999);
            assert_eq!(
                rig.connects.len(),
                before,
                "the next round is a second away"
            );
            rig.pass(1);
            if rig.connects.len() == before {
                break;
            }
            rig.refuse_secret();
        }
        let made = rig.connects.len() - first;
        assert!(
            (rounds - 1..=rounds).contains(&made),
            "{made} rounds for a lease of {lease_ms} ms"
        );
        rig.unref_ticket(&grant);
        rig.expect_nothing_kept();
    }
}

#[test]
fn after_an_auth_error_without_cleanups_only_a_call_reconnects() {
    let mut rig = Rig::ready();
    let waiting = rig.acquire("k", None, None);
    rig.lose_connection();
    rig.refuse_secret();
    assert_eq!(rig.failed(&waiting).kind(), Kind::Auth);
    let attempts = rig.connects.len();
    rig.pass(100_000);
    assert_eq!(rig.connects.len(), attempts);
    rig.start(Command::Ping);
    assert_eq!(rig.connects.len(), attempts + 1);
}

/// If authentication fails while the client is confirming a new ticket's lease, the acquire call
/// fails and the ticket is released.
#[test]
fn an_auth_error_releases_an_undelivered_ticket() {
    let mut rig = Rig::ready();
    let call = rig.acquire("k", Some(1000), None);
    rig.written();
    rig.reply(
        "granted",
        &[("request_id", 1), ("token", 9), ("waited_ms", 60_000)],
    );
    rig.written();
    rig.redial();
    rig.refuse_secret();
    assert_eq!(rig.failed(&call).kind(), Kind::Auth);
    rig.pass(1000);
    rig.welcome(0, b"");
    assert_eq!(rig.written(), ["release request_id=3 token=9 k"]);
}

#[test]
fn an_auth_error_on_an_established_connection_keeps_releases() {
    let (mut rig, grant) = Rig::hold(Some(60_000));
    let ping = rig.start(Command::Ping).0;
    let release = rig
        .start(Command::Release {
            ticket: grant.ticket,
        })
        .0;
    rig.written();
    rig.refuse(0, 3);
    assert_eq!(rig.failed(&ping).kind(), Kind::Auth);
    assert_eq!(rig.failed(&release).kind(), Kind::Auth);
    rig.pass(75); // The shortest back-off, with the most jitter.
    rig.welcome(0, b"");
    assert_eq!(rig.written(), ["release request_id=3 token=9 k"]);
}

/// REQ-CONNECT-RESET: if a server keeps answering resent requests and then disconnecting, the
/// client must back off rather than reconnect in a tight loop.
#[test]
fn a_short_connection_with_a_reply_limits_the_backoff_to_50_ms() {
    let (mut rig, _) = Rig::hold(None);
    let (first, until) = (rig.connects.len(), rig.now + NS_PER_S);
    rig.redial();
    while rig.now < until && rig.connects.len() < first + 100 {
        rig.welcome(0, b"");
        let extend = rig.written().pop().expect("an extend");
        let id = extend
            .split(['=', ' '])
            .nth(2)
            .and_then(|id| id.parse().ok())
            .expect("its id");
        rig.reply("extended", &[("request_id", id), ("lease_ms", 30_000)]);
        rig.redial();
    }
    let made = rig.connects.len() - first;
    assert!((15..=25).contains(&made), "{made} connections in a second");
    // A connection that lasts 5 s resets the back-off.
    rig.welcome(0, b"");
    rig.pass(5_000);
    let attempts = rig.connects.len();
    rig.lose_connection();
    assert_eq!(rig.connects.len(), attempts + 1);
}

/// REQ-ERROR-CAUSE: an error's cause chain leads back to the underlying OS error.
#[test]
fn errors_carry_their_cause() {
    let root = |error: &Error| {
        let mut last: &dyn std::error::Error = error;
        while let Some(cause) = last.source() {
            last = cause;
        }
        last.downcast_ref::<std::io::Error>()
            .map(std::io::Error::kind)
    };
    let refused = std::io::ErrorKind::ConnectionRefused;
    let (mut rig, grant) = Rig::hold(Some(5000));
    let ping = rig.start(Command::Ping).0;
    let wait = rig.acquire("other", None, Some(2000));
    rig.lose_connection();
    while rig.core.ticket_error(grant.ticket, rig.now).is_none() || rig.now < 1010 * NS_PER_S {
        let serial = rig.serial();
        rig.enter(|core, now| {
            core.disconnected(
                serial,
                crate::transport::connection_error(refused.into()),
                now,
            )
        });
        rig.pass(100);
    }
    assert_eq!(root(&rig.failed(&ping)), Some(refused));
    assert_eq!(root(&rig.failed(&wait)), Some(refused));
    let lost = rig
        .core
        .ticket_error(grant.ticket, rig.now)
        .expect("a loss");
    assert_eq!(root(&lost), Some(refused));
    assert_eq!(
        format!("{lost:?}"),
        "the ticket for \"k\" with token 9 is lost (expired): \
         its lease ended, and automatic renewal (auto_extend) is off"
    );
}

/// REQ-CONNECT-ADDRESSES REQ-URL-RESOLVE
#[test]
fn a_silent_address_is_skipped_and_a_disconnected_one_is_tried_last() {
    let [one, two, three] =
        [1, 2, 3].map(|last| std::net::SocketAddr::from(([192, 0, 2, last], 5225)));
    let resolve = |rig: &mut Rig, mut addresses: Vec<std::net::SocketAddr>| {
        addresses.iter_mut().for_each(|address| address.set_port(0));
        let serial = rig.serial();
        rig.enter(|core, now| core.resolving(serial, now));
        rig.pass(9_000);
        rig.enter(|core, now| core.resolved("a", &addresses, now));
    };
    let mut rig = Rig::new(vec![host("a")]);
    resolve(&mut rig, vec![one, two, three]);
    rig.pass(1_000);
    assert_eq!(rig.address, Some(two));
    rig.welcome(0, b"");
    rig.lose_connection();
    resolve(&mut rig, vec![two, three]);
    assert_eq!(rig.address, Some(three));
}

/// REQ-CONNECT-EXTRA REQ-CONNECT-SILENT
#[test]
fn reaching_a_follower_starts_an_extra_round() {
    for followers in [30, 31] {
        let mut rig = Rig::new(vec![host("balancer")]);
        rig.welcome(2, b"hidden:5225");
        rig.pass(3_000);
        assert!(!rig.closed, "one follower ended the attempt");
        for _ in 1..followers {
            rig.pass(50);
            rig.welcome(2, b"hidden:5225");
        }
        assert_eq!(
            rig.connects
                .iter()
                .filter(|(_, to)| *to == host("hidden"))
                .count(),
            1
        );
        if followers == 30 {
            rig.pass(50);
            rig.welcome(1, b"");
        }
        match rig.outcomes.pop_front().expect("the end of open").1 {
            Ok(_) => assert_eq!(followers, 30),
            Err(error) => assert!(
                followers == 31 && error.to_string().contains("--advertise"),
                "{error}"
            ),
        }
    }
}

/// REQ-URL-SPACE
#[test]
fn white_space_around_a_url_and_its_commas_is_ignored() {
    assert_eq!(
        Target::parse(" ticketing://a, b ,\tc\r\n")
            .expect("a URL")
            .endpoints,
        ["a", "b", "c"].map(host)
    );
    for (url, hint) in [
        ("a:1 b:2", "with commas"),
        ("a,", "be host:port"),
        ("a:0", "65535"),
        ("::1", "brackets)"),
    ] {
        let error = Target::parse(&format!("ticketing://{url}")).expect_err("a refusal");
        assert!(error.to_string().ends_with(hint), "{error}");
    }
}

/// REQ-ERROR-NOSECRET
#[test]
fn an_unset_secret_is_reported_as_unset() {
    let mut rig = Rig::new(vec![host("a")]);
    rig.core.settings.secret.clear();
    rig.refuse_secret();
    let error = rig
        .outcomes
        .pop_front()
        .and_then(|(_, outcome)| outcome.err())
        .expect("a failure");
    assert!(error.to_string().contains("no secret is set"), "{error}");
}

/// REQ-URL-UNSET
#[test]
fn a_failure_at_the_default_address_says_that_the_url_is_unset() {
    const HINT: &str = "; TICKETING_URL is unset, so the client tried the default address";
    let without_url = |mut rig: Rig| {
        rig.core.settings.is_url_unset = true;
        rig
    };
    for fail in [Rig::lose_connection, Rig::refuse_secret] {
        let mut rig = without_url(Rig::new(vec![host("a")]));
        fail(&mut rig);
        let error = rig.failed_open();
        assert!(error.text().ends_with(HINT), "{error}");
    }
    let mut lazy = Rig::new(vec![host("a")]);
    lazy.core.opening = None;
    for (rig, has_hint) in [(lazy, true), (Rig::ready(), false)] {
        let mut rig = without_url(rig);
        rig.lose_connection();
        let call = rig.inspect("k");
        rig.pass(10_000);
        let error = rig.failed(&call);
        assert_eq!(error.text().contains(HINT), has_hint, "{error}");
    }
}
