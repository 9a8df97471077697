//! What must hold for any input. The fuzz targets and `tests/hostile.rs` share these checks.

use std::time::Duration;

use ring::hmac;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use ticketing_node::dispatcher::Secret;
use ticketing_node::dispatcher::{Dispatcher, State};
use ticketing_node::logger::{Level, Logger};
use ticketing_table::constants_gen::*;
use ticketingd::settings::Settings;
use ticketingd::settings::sources::Given;
use ticketingd::settings::tls::certificate::Certificate;
use ticketingd::settings::tls::clients::Clients;
use ticketingd::settings::tls::{explain, pem};

const SECRET: &[u8] = b"the secret of the fuzzer";
const MAC: std::ops::Range<usize> = 32..64;
/// Stands between the certificates in an input. `seeds.py` uses it too.
pub const NEXT: &[u8] = b"NEXT";

/// Send bytes on a new connection, and return whether the server welcomed it.
///
/// The first byte sets the size of each read. If its top bit is set, the hello gets the right MAC,
/// so that the fuzzer reaches the code behind the handshake.
pub fn handshake(input: &[u8]) -> bool {
    let Some((&control, data)) = input.split_first() else {
        return false;
    };
    let mut given = Given::default();
    let listen = Given::setting_of_flag("listen").unwrap();
    given.add_flag(listen, "127.0.0.1:0").unwrap();
    let limits = Settings::load(&given).unwrap().limits;
    let secrets = vec![Secret::new("fuzzer", SECRET).unwrap()];
    let mut dispatcher = Dispatcher::new(
        limits,
        secrets,
        Logger::new(
            drop,
            std::time::SystemTime::now,
            control & 1 == 1,
            Level::Debug,
        ),
        1,
        0,
    );
    let handle = dispatcher.open((), "peer".into(), "tcp", Default::default(), 0);
    let mut data = data.to_vec();
    let hello_end = data
        .get(2)
        .map_or(0, |&length| HEADER_BYTES + usize::from(length));
    let is_signed = control >= 0x80 && (MAC.end..=data.len()).contains(&hello_end);
    if is_signed {
        let greeting = dispatcher.connections[handle].output().1;
        let covered = [
            MAC_CONTEXT_CLIENT,
            greeting,
            &data[HEADER_BYTES..MAC.start],
            &data[MAC.end..hello_end],
        ]
        .concat();
        data[MAC].copy_from_slice(
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET), &covered).as_ref(),
        );
    }
    for part in data.chunks(1 + usize::from(control & 0x7F)) {
        dispatcher.feed(handle, part, 0);
        dispatcher.end_turn(0);
    }
    dispatcher.end_turn(60_000_000_000);
    assert!(matches!(
        dispatcher.connections[handle].state,
        State::Lingering { .. } | State::Closed
    ));
    assert!(dispatcher.handshakes.is_empty() && dispatcher.table().connections.is_empty());

    let mut output = &dispatcher.connections[handle].output().1[GREETING_BYTES..];
    let mut ops = Vec::new();
    while let Some((&[op, high, low], rest)) = output.split_first_chunk() {
        let length = usize::from(u16::from_be_bytes([high, low]));
        let (least, most) = server_body_bytes(op).unwrap();
        assert!((least..=most).contains(&length));
        output = &rest[length..];
        ops.push(op);
    }
    assert!(output.is_empty() && ops.last() == Some(&REPLY_ERROR));
    let is_welcomed = ops[0] == REPLY_WELCOME;
    assert!(if is_welcomed {
        is_signed
    } else {
        ops.len() == 1
    });
    is_welcomed
}

/// Parse bytes as an HTTP request, and return whether they get an answer.
pub fn http(data: &[u8]) -> bool {
    let Some(request) = ticketingd::http::parse(data) else {
        assert!(data.len() < 16_384, "the server would keep reading");
        return false;
    };
    assert_eq!(
        ticketingd::http::parse(&[data, b"more"].concat()).map(|request| request.page),
        Some(request.page)
    );
    true
}

/// Judge a client's certificates, and return whether the client is admitted.
///
/// The first byte is the number of certificates in the CA file. Those follow, and then the
/// client's, all in DER format and separated by `NEXT`. A fuzzer can't forge a signature, so it
/// reaches the rules for CAs by changing the CA file. The input is also read as a PEM file.
pub fn certificates(input: &[u8]) -> bool {
    assert!(pem::certificates(input).map_or(true, |found| !found.is_empty()));
    _ = pem::key(input);
    let Some((&count, mut rest)) = input.split_first() else {
        return false;
    };
    let mut parts = Vec::new();
    while let Some(end) = rest.windows(NEXT.len()).position(|window| window == NEXT) {
        parts.push(CertificateDer::from(&rest[..end]));
        rest = &rest[end + NEXT.len()..];
    }
    parts.push(rest.into());
    let Some((file, [client, sent @ ..])) = parts.split_at_checked(count.into()) else {
        return false;
    };
    let trusted = Vec::from_iter(
        file.iter()
            .filter_map(|der| Certificate::parse_trusted(der)),
    );
    let parsed = Certificate::parse(client);
    let start = trusted
        .iter()
        .take(1)
        .chain(&parsed)
        .map(|certificate| certificate.not_before)
        .max();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(start.unwrap_or(0) + 3_600));
    #[allow(deprecated)]
    let clients = Clients::new(
        trusted,
        rustls::crypto::ring::default_provider().signature_verification_algorithms,
    );
    if let Err(error) = clients.verify_client_cert(client, sent, now) {
        assert!(
            !explain(&error).contains(char::is_control),
            "the reason would break a line of the log"
        );
        return false;
    }
    assert!(parsed.is_some_and(|certificate| {
        (certificate.not_before..=certificate.not_after).contains(&now.as_secs())
    }));
    let mut forged = client.to_vec();
    *forged.last_mut().unwrap() ^= 1;
    let is_forged_listed = file.iter().any(|der| der.starts_with(&forged));
    let is_forged_admitted = clients
        .verify_client_cert(&forged.into(), sent, now)
        .is_ok();
    assert!(
        is_forged_listed || !is_forged_admitted,
        "the signature wasn't checked"
    );
    true
}
