//! Tests look-ups with fake resolvers.

use crate::core::Command;
use crate::core::requests::NS_PER_S;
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

const PATIENCE: Duration = Duration::from_mins(1);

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

/// Returns a client that keeps trying to connect.
fn persisting(url: &str, resolver: Resolver) -> Client {
    let builder = builder(url, resolver).reply_timeout(10 * PATIENCE);
    let client = builder.connect_lazy().unwrap();
    let (driver, call) = (&client.guard().driver, Default::default());
    driver
        .enter(|inner, now_ns| inner.core.start(Command::Ping, &call, now_ns))
        .unwrap();
    client
}

/// REQ-URL-RESOLVE
#[tokio::test]
async fn a_look_up_that_never_ends_is_replaced_after_a_minute() {
    static SERVER: SlowServer = SlowServer::new();
    static LOOK_UPS: AtomicUsize = AtomicUsize::new(0);
    let resolver = Resolver(|_| match LOOK_UPS.fetch_add(1, SeqCst) {
        0 => SERVER.resolve(),
        _ => Ok(vec![(Ipv4Addr::LOCALHOST, 0).into()]),
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let client = persisting(&format!("ticketing://node.test:{port}"), resolver);
    let has_begun = async {
        while LOOK_UPS.load(SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, has_begun).await.unwrap();
    let driver = &client.guard().driver;
    driver.enter(|inner, _| inner.timer.stalled_ns -= 60 * NS_PER_S); // A minute passes.
    timeout(PATIENCE / 2, listener.accept())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(SERVER.answers.load(SeqCst), 0);
}

/// REQ-URL-RESOLVE REQ-HOST-STALL
#[tokio::test]
async fn a_look_up_gets_a_minute_without_stalls_and_its_later_answer_is_dropped() {
    static SERVER: SlowServer = SlowServer::new();
    let client = persisting("ticketing://node.test", Resolver(|_| SERVER.resolve()));
    let driver = &client.guard().driver;
    let first_ns = driver.enter(|inner, now_ns| {
        let first_ns = inner.look_ups["node.test"];
        inner
            .timer
            .count_stall(&mut inner.core, now_ns + 100 * NS_PER_S);
        let limit_ns = first_ns + inner.timer.stalled_ns + 60 * NS_PER_S;
        inner.give_up_look_ups(limit_ns - 1);
        assert!(limit_ns > first_ns + 160 * NS_PER_S && !inner.look_ups.is_empty());
        inner.give_up_look_ups(limit_ns);
        assert!(inner.look_ups.is_empty());
        inner.core.on_time(limit_ns + 2 * NS_PER_S); // The next round begins.
        first_ns
    });
    let stale = vec![(Ipv4Addr::LOCALHOST, 0).into()];
    driver.report_look_up("node.test", first_ns, Ok(stale));
    driver.enter(|inner, _| assert!(inner.connections.is_empty() && !inner.look_ups.is_empty()));
}
