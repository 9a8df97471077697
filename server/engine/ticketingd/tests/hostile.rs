//! Runs the checks of the fuzz targets on mutations of valid input. This needs no fuzzer.
//!
//! If `FUZZ_CORPUS` names a folder, the tests also write the valid inputs there, for the fuzzer to
//! start from.

#[cfg(unix)]
#[path = "../fuzz/admin_checks.rs"]
mod admin_checks;
#[path = "../fuzz/checks.rs"]
mod checks;
mod fuzz_seeds;
#[path = "../fuzz/peer_checks.rs"]
mod peer_checks;
mod peer_vectors;

/// Yield `valid` with up to three bytes changed, inserted or removed. The sequence is always the
/// same.
fn mutations(valid: &[u8], count: usize) -> impl Iterator<Item = Vec<u8>> {
    let mut state = 1_u64;
    let mut draw = move |end: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 33) as usize % end
    };
    (0..count).map(move |_| {
        let mut data = valid.to_vec();
        for _ in 0..draw(4) {
            let at = draw(data.len());
            let byte = [draw(4), draw(256)][draw(2)] as u8;
            match draw(4) {
                0 => data.insert(at, byte),
                1 => _ = data.remove(at),
                _ => data[at] = byte,
            }
        }
        data
    })
}

#[test]
fn the_handshake_and_what_follows() {
    let set = [&b"S\0\x15"[..], &[1; 16], b"\x02\x01a\x01b"].concat();
    let sharing = [&b"M\0\x13"[..], &[1; 16], b"\0\x02c", b"Q\0\x0912345678c"].concat();
    for (version, more) in [(4, &[][..]), (5, &sharing)] {
        let hello = [&[b'H', 0, 0x3e, version][..], &[7; 60], b"x"].concat();
        let valid = [&[0x85][..], &hello, &set, more, b"P\0\x0812345678"].concat();
        fuzz_seeds::save("handshake", &valid);
        let welcomed = mutations(&valid, 5_000)
            .filter(|data| checks::handshake(data))
            .count();
        assert!(
            (1_000..4_900).contains(&welcomed),
            "{welcomed} were welcomed"
        );
    }
}

#[test]
fn the_frames_of_peers() {
    for (id, wire, _) in peer_vectors::named("frame/") {
        // Without its header, so that the check gives it a fitting one.
        let valid = [&[0x85], &wire[8..], b"more"].concat();
        mutations(&valid, 2_000)
            .for_each(|data| _ = peer_checks::frames(&data[..data.len().saturating_sub(4)]));
        let whole = [&[0x05][..], &wire, &wire].concat();
        fuzz_seeds::save("peers", &valid[..valid.len() - 4]);
        fuzz_seeds::save("peers", &whole);
        let read = mutations(&whole, 500)
            .filter(|data| peer_checks::frames(data) == 2)
            .count();
        assert!((100..300).contains(&read), "{id}: {read} were read");
    }
}

#[test]
fn the_handshake_of_peers() {
    for (id, wire, _) in peer_vectors::named("handshake/") {
        let card = &peer_vectors::split(&wire)[4].1[32..];
        fuzz_seeds::save("peers", card);
        let admitted = mutations(card, 2_000)
            .filter(|card| peer_checks::card(card))
            .count();
        assert!(
            (500..1_950).contains(&admitted),
            "{id}: {admitted} were admitted"
        );
        mutations(&[&[0x05][..], &wire].concat(), 500)
            .for_each(|data| _ = peer_checks::frames(&data));
    }
}

#[test]
fn http_requests() {
    let valid = b"GET /metrics?a=b HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n";
    fuzz_seeds::save("http", valid);
    let answered = mutations(valid, 20_000)
        .filter(|data| checks::http(data))
        .count();
    assert!(
        (5_000..20_000).contains(&answered),
        "{answered} were answered"
    );
}

/// `MUTATIONS` sets how many inputs are tried for each call.
#[cfg(unix)]
#[test]
fn admin_calls() {
    let count = std::env::var("MUTATIONS").map_or(2_000, |count| count.parse().unwrap());
    let calls: [(&str, &str, &[u8], u16); 8] = [
        ("Status", "proto", b"", 200),
        ("ListTickets", "proto", b"\x0a\x01a\x10\x00\x18\x01", 200),
        (
            "ListWaiters",
            "proto",
            b"\x0a\x01a\x10\x00\x18\xff\xff\xff\xff\x0f",
            200,
        ),
        (
            "ForceRelease",
            "proto",
            b"\x0a\x01a\x10\x01\x1a\x03why",
            200,
        ),
        (
            "ForceRelease",
            "proto",
            b"\x0a\x09 \\x41\xe2\x80\xae\xff\x10\x01",
            404,
        ),
        ("TransferLead", "proto", b"\x08\x01\x12\x03why", 400),
        ("TakeSnapshot", "connect+proto", b"\0\0\0\0\0", 200),
        ("Drain", "proto", b"\x0a\x03why", 200),
    ];
    for (name, content_type, body, status) in calls {
        let secret = admin_checks::SECRET;
        let length = body.len();
        let head = format!(
            "POST /ticketing.admin.v1.Admin/{name} HTTP/1.1\r\nHost: [::1]:1\r\n\
             Authorization: Bearer {secret}\r\nContent-Type: application/{content_type}\r\n\
             Content-Length: {length}\r\n\r\n"
        );
        let valid = [&[0x85], head.as_bytes(), body].concat();
        assert_eq!(admin_checks::admin(&valid), Some(status), "{name}");
        fuzz_seeds::save("admin", &valid);
        let same = mutations(&valid, count)
            .filter(|data| admin_checks::admin(data) == Some(status))
            .count();
        assert!(
            (count / 5..count).contains(&same),
            "{name}: {same} got the same status"
        );
        // Most mutations of a whole request never get past its headers.
        for body in mutations(&[body, b"\x78\x01\x78\x01"].concat(), count) {
            let head = head.replace(
                &format!("Length: {length}"),
                &format!("Length: {}", body.len()),
            );
            assert!(admin_checks::admin(&[&[0xFF], head.as_bytes(), &body].concat()).is_some());
        }
        // Neither endless headers nor an endless body may be kept.
        let endless = vec![b'x'; 1 << 21];
        assert_eq!(
            admin_checks::admin(&[&[0xFF], &head.as_bytes()[..head.len() - 4], &endless].concat()),
            Some(431)
        );
        let head = head.replace(
            &format!("Length: {length}"),
            &format!("Length: {}", endless.len()),
        );
        assert!(admin_checks::admin(&[&[0xFF], head.as_bytes(), &endless].concat()).is_some());
    }
}

#[test]
fn client_certificates() {
    let file = include_bytes!("ca_and_client.pem");
    let pair = ticketingd::settings::tls::pem::certificates(file).unwrap();
    let valid = [&[1], &pair[0].der[..], checks::NEXT, &pair[1].der].concat();
    let admitted = mutations(&valid, 5_000)
        .filter(|data| checks::certificates(data))
        .count();
    assert!(
        (1_000..2_500).contains(&admitted),
        "{admitted} were admitted"
    );
    assert!(!mutations(file, 2_000).any(|data| checks::certificates(&data)));
}
