//! Tests TLS connections that use a private certificate authority, with and without client
//! certificates. Requires openssl, and the feature `tls`, or `tls-no-provider` and `rustls/ring`.
#![cfg(feature = "tls-no-provider")]

use crate::support::stalled::expect_losses;
use crate::support::{Folder, Server, patience};
use crate::{subscriber, support};
use rustls::NamedGroup;
use rustls::server::Acceptor;
use std::process::Command;
use std::sync::mpsc;
use ticketing::{Client, Kind, Tls};
use tokio_rustls::LazyConfigAcceptor;

fn openssl(arguments: &[&str]) {
    let run = Command::new("openssl")
        .args(arguments)
        .output()
        .expect("openssl makes the certificates of this test");
    assert!(
        run.status.success(),
        "{arguments:?}: {}",
        String::from_utf8_lossy(&run.stderr)
    );
}

/// A certificate authority that issues server and client certificates.
struct Authority {
    folder: Folder,
}

impl Authority {
    fn new() -> Self {
        let folder = Folder::new();
        let (cert, key) = (folder.file("ca.pem"), folder.file("ca.key"));
        openssl(&[
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
            "-days",
            "2",
            "-subj",
            "/CN=authority",
            "-addext",
            "keyUsage=critical,keyCertSign",
            "-keyout",
            &key,
            "-out",
            &cert,
        ]);
        Self { folder }
    }

    fn cert(&self) -> String {
        self.folder.file("ca.pem")
    }

    /// Issues a certificate and returns the paths of the certificate file and its private key file.
    fn sign(&self, name: &str) -> (String, String) {
        let (cert, key, request, extensions) = (
            self.folder.file(&format!("{name}.pem")),
            self.folder.file(&format!("{name}.key")),
            self.folder.file(&format!("{name}.csr")),
            self.folder.file(&format!("{name}.ext")),
        );
        std::fs::write(
            &extensions,
            "subjectAltName=DNS:localhost,DNS:lock_server,IP:127.0.0.1\n",
        )
        .expect("a file");
        openssl(&[
            "req",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
            "-subj",
            &format!("/CN={name}"),
            "-keyout",
            &key,
            "-out",
            &request,
        ]);
        openssl(&[
            "x509",
            "-req",
            "-in",
            &request,
            "-CA",
            &self.cert(),
            "-CAkey",
            &self.folder.file("ca.key"),
            "-CAcreateserial",
            "-days",
            "2",
            "-extfile",
            &extensions,
            "-out",
            &cert,
        ]);
        (cert, key)
    }
}

async fn acquire_and_release(url: &str, tls: Tls) -> ticketing::Result<()> {
    let client = Client::builder().url(url).tls(tls).connect().await?;
    client.acquire("k").await?.release().await?;
    client.close().await;
    Ok(())
}

async fn refused(url: &str, tls: Tls, because: &str) {
    let error = acquire_and_release(url, tls).await.expect_err("a refusal");
    assert_eq!(error.kind(), Kind::Connection, "{error}");
    assert!(error.to_string().contains(because), "{error}");
}

#[tokio::test]
async fn a_private_authority_is_trusted_and_no_other() {
    let (ours, another) = (Authority::new(), Authority::new());
    let (cert, key) = ours.sign("server");
    let server = Server::with(
        &[
            "--listen",
            "127.0.0.1:0",
            "--tls-cert",
            &cert,
            "--tls-key",
            &key,
        ],
        &[],
    );
    acquire_and_release(&server.url, Tls::new().ca_file(ours.cert()))
        .await
        .expect("a ticket");
    refused(
        &server.url,
        Tls::new().ca_file(another.cert()),
        "not trusted",
    )
    .await;
    refused(
        &server.url,
        Tls::new()
            .ca_file(ours.cert())
            .server_name("elsewhere.example"),
        "not trusted",
    )
    .await;
    acquire_and_release(&server.url, Tls::new().ca_file(ours.cert()).server_name(""))
        .await
        .expect("a check of the URL's host");
    acquire_and_release(
        &server.url,
        Tls::new().ca_file(ours.cert()).server_name("lock_server"),
    )
    .await
    .expect("an underscore");
    let plain = server.url.replace("ticketings://", "ticketing://");
    let error = Client::connect(plain)
        .await
        .expect_err("a server that waits for TLS");
    assert_eq!(error.kind(), Kind::Connection);
}

#[tokio::test]
async fn a_server_may_ask_for_a_certificate() {
    let authority = Authority::new();
    let (cert, key) = authority.sign("server");
    let (client_cert, client_key) = authority.sign("client");
    let ca = authority.cert();
    let arguments = [
        "--listen",
        "127.0.0.1:0",
        "--tls-cert",
        &cert,
        "--tls-key",
        &key,
        "--tls-client-ca",
        &ca,
    ];
    let server = Server::with(&arguments, &[]);
    let tls = Tls::new().ca_file(&ca);
    acquire_and_release(
        &server.url,
        tls.clone().client_cert(client_cert, client_key),
    )
    .await
    .expect("a ticket");
    refused(&server.url, tls, "certificate").await;
}

#[tokio::test]
async fn errors_name_missing_or_empty_tls_files() {
    let folder = Folder::new();
    let empty = folder.file("empty.pem");
    std::fs::write(&empty, "").expect("a file");
    for path in [empty, folder.file("missing.pem")] {
        let made = Client::builder()
            .url("ticketings://127.0.0.1:1")
            .tls(Tls::new().ca_file(&path))
            .connect()
            .await;
        let error = made.expect_err("a refusal");
        assert!(
            error.kind() == Kind::InvalidArgument && error.to_string().contains(&path),
            "{error}"
        );
    }
}

/// REQ-TLS-REREAD
#[tokio::test]
async fn renewed_files_are_read_for_the_next_connection() {
    let (old, new) = (Authority::new(), Authority::new());
    let ((cert, key), ca) = (new.sign("server"), new.cert());
    let arguments = [
        "--listen",
        "127.0.0.1:0",
        "--tls-cert",
        &cert,
        "--tls-key",
        &key,
        "--tls-client-ca",
        &ca,
    ];
    let server = Server::with(&arguments, &[]);
    let (own, renewed) = (old.sign("client"), new.sign("client"));
    let tls = Tls::new().ca_file(old.cert()).client_cert(&own.0, &own.1);
    let client = Client::builder()
        .url(&server.url)
        .tls(tls)
        .connect_lazy()
        .expect("a client");
    for (from, to) in [(ca, old.cert()), (renewed.0, own.0), (renewed.1, own.1)] {
        std::fs::copy(from, to).expect("a copy");
    }
    client.ping().await.expect("an answer");
}

/// REQ-TLS-REREAD
#[tokio::test]
async fn the_last_good_key_is_used_if_its_file_is_gone_or_useless() {
    let authority = Authority::new();
    let ((cert, key), ca) = (authority.sign("server"), authority.cert());
    let arguments = [
        "--listen",
        "127.0.0.1:0",
        "--tls-cert",
        &cert,
        "--tls-key",
        &key,
        "--tls-client-ca",
        &ca,
    ];
    let server = Server::with(&arguments, &[]);
    let (sender, logged) = mpsc::channel();
    support::prepare_scoped_logging();
    let _logging =
        tracing::subscriber::set_default(subscriber::Lines(move |line| drop(sender.send(line))));
    for content in [None, Some(b"rubbish".to_vec()), std::fs::read(&key).ok()] {
        let (own_cert, own_key) = authority.sign("client");
        let tls = Tls::new().ca_file(&ca).client_cert(own_cert, &own_key);
        let client = Client::builder()
            .url(&server.url)
            .tls(tls)
            .connect_lazy()
            .expect("a client");
        content
            .map_or_else(
                || std::fs::remove_file(&own_key),
                |content| std::fs::write(&own_key, content),
            )
            .unwrap();
        client.ping().await.expect("an answer");
        let warning = logged.recv_timeout(patience()).expect("a warning");
        assert!(warning.contains(&own_key), "{warning}");
    }
}

/// A caller's own timeout drops the future, so only the log can say what was wrong.
#[tokio::test]
async fn a_cancelled_connect_logs_the_untrusted_certificate() {
    let (ours, another) = (Authority::new(), Authority::new());
    let (cert, key) = ours.sign("server");
    let server = Server::with(
        &[
            "--listen",
            "127.0.0.1:0",
            "--tls-cert",
            &cert,
            "--tls-key",
            &key,
        ],
        &[],
    );
    let (sender, logged) = mpsc::channel();
    support::prepare_scoped_logging();
    let _logging =
        tracing::subscriber::set_default(subscriber::Lines(move |line| drop(sender.send(line))));
    let began = std::time::Instant::now();
    // On a slow machine, an attempt can time out before the certificate arrives.
    loop {
        let second = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let builder =
            Client::builder().url(format!("{},{}", server.url, second.local_addr().unwrap()));
        let builder = builder
            .tls(Tls::new().ca_file(another.cert()))
            .connect_for(patience());
        tokio::select! {
            ended = builder.connect() => panic!("{ended:?}"),
            _ = second.accept() => {}
        }
        let warning = logged.try_recv().expect("a warning");
        if warning.contains("not trusted") {
            break;
        }
        assert!(began.elapsed() < patience(), "{warning}");
    }
}

/// Only the first group gets a key share. ticketingd declines P-384, which costs a round trip.
#[tokio::test]
async fn x25519_is_offered_first_unless_the_provider_is_the_programs() {
    let authority = Authority::new();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let builder = Client::builder()
        .url(format!("ticketings://{}", listener.local_addr().unwrap()))
        .tls(Tls::new().ca_file(authority.cert()))
        .connect_for(patience());
    let accepting = async {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            // On a slow machine, an attempt can time out before its ClientHello.
            if let Ok(handshake) = LazyConfigAcceptor::new(Acceptor::default(), stream).await {
                break handshake;
            }
        }
    };
    let handshake = tokio::select! {
        ended = builder.connect() => panic!("{ended:?}"),
        handshake = accepting => handshake,
    };
    let hello = handshake.client_hello();
    let offered = hello.named_groups().expect("a list of groups");
    if cfg!(feature = "tls") {
        assert_eq!(offered[0], NamedGroup::X25519);
        assert!(offered.contains(&NamedGroup::secp384r1), "{offered:?}");
    } else {
        #[allow(deprecated)]
        let groups = rustls::crypto::ring::default_provider().kx_groups;
        let names: Vec<_> = groups.iter().map(|group| group.name()).collect();
        assert_eq!(offered, names);
    }
}

/// REQ-SCOPE-REPORT
#[tokio::test]
async fn a_release_reports_a_restart_during_a_stall() {
    let authority = Authority::new();
    let (cert, key) = authority.sign("server");
    let files = ["--tls-cert", &cert, "--tls-key", &key];
    let mut server = Server::with(&[&["--listen", "127.0.0.1:0"], &files[..]].concat(), &[]);
    let builder = || Client::builder().tls(Tls::new().ca_file(authority.cert()));
    expect_losses(&mut server, builder, |server, _| {
        server.start_again_with(&files)
    })
    .await;
}
