//! Tests look-ups with fake resolvers.

use crate::resolver::Resolver;
use crate::{Builder, Client, Kind};
use std::error::Error as _;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Condvar, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(60);

/// A name server that gives the loopback address, but only once the test lets it.
struct SlowServer {
    may_answer: Mutex<bool>,
    changed: Condvar,
    answers: AtomicUsize,
}

impl SlowServer {
    const fn new() -> Self {
        Self {
            may_answer: Mutex::new(false),
            changed: Condvar::new(),
            answers: AtomicUsize::new(0),
        }
    }

    fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let may_answer = self.may_answer.lock().unwrap();
        let waited = self
            .changed
            .wait_timeout_while(may_answer, PATIENCE, |may| !*may);
        drop(waited);
        self.answers.fetch_add(1, SeqCst);
        Ok(vec![(Ipv4Addr::LOCALHOST, 0).into()])
    }

    fn answer(&self) {
        *self.may_answer.lock().unwrap() = true;
        self.changed.notify_all();
    }
}

fn builder(url: &str, resolver: Resolver) -> Builder {
    let mut builder = Client::builder().url(url);
    builder.resolver = resolver;
    builder
}

/// Returns a client whose first attempt has begun.
fn connecting(url: &str, resolver: Resolver) -> Client {
    let client = builder(url, resolver).connect_lazy().unwrap();
    let driver = &client.guard().driver;
    driver.enter(|inner, now_ns| inner.core.open(Default::default(), now_ns));
    client
}

/// REQ-URL-RESOLVE REQ-ERROR-CAUSE
#[tokio::test]
async fn every_failure_is_reported() {
    let resolver = Resolver(|host| match host {
        "empty.test" => Ok(Vec::new()),
        "panic.test" => panic!("a broken resolver"),
        _ => Err(io::Error::other("no such name")),
    });
    let builder = builder("ticketing://empty.test,panic.test,gone.test", resolver);
    let connected = builder.connect_for(Duration::ZERO).connect().await;
    let error = connected.unwrap_err();
    assert_eq!(error.kind(), Kind::Connection);
    for text in [
        r#""empty.test" has no address"#,
        r#""panic.test" does not resolve (the look-up has panicked)"#,
        r#""gone.test" does not resolve (no such name)"#,
    ] {
        assert!(error.to_string().contains(text), "{error}");
    }
    let cause = error.source().and_then(|cause| cause.source());
    assert!(cause.is_some_and(|cause| cause.is::<io::Error>()));
}

/// REQ-URL-RESOLVE
#[tokio::test]
async fn a_look_up_outlives_its_attempt() {
    static SERVER: SlowServer = SlowServer::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let url = format!("ticketing://node.test:{port}");
    let client = connecting(&url, Resolver(|_| SERVER.resolve()));
    let driver = &client.guard().driver;
    driver.enter(|inner, now_ns| inner.core.replace_connection("a test", now_ns));
    SERVER.answer();
    timeout(PATIENCE, listener.accept()).await.unwrap().unwrap();
    assert_eq!(SERVER.answers.load(SeqCst), 1);
}

/// REQ-SHUT-ENDS
#[test]
fn neither_close_nor_the_end_of_a_runtime_waits_for_a_look_up() {
    static SERVER: SlowServer = SlowServer::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let open = runtime.block_on(async {
        let start = || connecting("ticketing://node.test", Resolver(|_| SERVER.resolve()));
        start().close().await;
        start()
    });
    drop(runtime);
    drop(open);
    assert_eq!(SERVER.answers.load(SeqCst), 0);
}
