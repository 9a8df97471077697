//! Tests programs that drop a ticket and end at once. Each test runs itself again as that program.

mod support;

use std::cell::RefCell;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use support::{Server, patience, units};
use ticketing::{Client, blocking};
use tokio::runtime::Builder;

const HOUR: Duration = Duration::from_hours(1);
const URL_VARIABLE: &str = "TEST_EXITS_URL";

/// Runs `program` on the main thread of a new process, and checks how many tickets it leaves. It
/// does so several times, because the order in which a runtime drops its tasks varies.
fn expect_tickets_after_exit(tickets: f64, test: &str, program: impl FnOnce(String)) {
    if let Ok(url) = std::env::var(URL_VARIABLE) {
        return program(url);
    }
    let server = Server::start();
    for run in 1..=5 {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let ended = command
            .args(["--exact", test, "--test-threads=1"])
            .env(URL_VARIABLE, &server.url)
            .output()
            .unwrap();
        let output = String::from_utf8_lossy(&ended.stdout);
        assert!(
            ended.status.success() && output.contains("1 passed"),
            "{output}"
        );
        server.expect_counts(tickets * f64::from(run), 0.0);
    }
}

fn key(name: impl std::fmt::Display) -> String {
    format!("{}/{name}", std::process::id())
}

/// Returns the URL of a relay that delays requests, so that they arrive only if this process waits.
fn slow_relay(url: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let relay_url = format!("ticketing://{}", listener.local_addr().unwrap());
    let mut server = TcpStream::connect(url.trim_start_matches("ticketing://")).unwrap();
    std::thread::spawn(move || {
        let mut client = listener.accept().unwrap().0;
        let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        let mut buffer = [0; 1024];
        while let Ok(count @ 1..) = client.read(&mut buffer) {
            std::thread::sleep(Duration::from_millis(100));
            server.write_all(&buffer[..count]).unwrap();
        }
    });
    relay_url
}

/// Ends a runtime whose tasks hold 20 tickets. One more ticket is never dropped.
fn end_with_tasks(builder: &mut Builder, url: String) {
    builder.enable_all().build().unwrap().block_on(async {
        let client = Client::connect(url).await.unwrap();
        std::mem::forget(client.acquire(key("held")).lease(HOUR).await.unwrap());
        for number in 0..20 {
            let ticket = client.acquire(key(number)).lease(HOUR).await.unwrap();
            tokio::spawn(async move {
                let _ticket = ticket;
                std::future::pending::<()>().await;
            });
        }
    });
}

/// REQ-SHUT-EXIT REQ-SHUT-EXITONLY
#[test]
fn exit_releases_the_tickets_of_tasks_on_a_current_thread_runtime() {
    expect_tickets_after_exit(
        1.0,
        "exit_releases_the_tickets_of_tasks_on_a_current_thread_runtime",
        |url| end_with_tasks(&mut Builder::new_current_thread(), url),
    );
}

/// REQ-SHUT-EXIT REQ-SHUT-EXITONLY
#[test]
fn exit_releases_the_tickets_of_tasks_on_a_multi_thread_runtime() {
    expect_tickets_after_exit(
        1.0,
        "exit_releases_the_tickets_of_tasks_on_a_multi_thread_runtime",
        |url| end_with_tasks(Builder::new_multi_thread().worker_threads(2), url),
    );
}

/// REQ-SHUT-EXIT REQ-SHUT-EXITLAST: the key stays locked for as long as the work goes on.
#[test]
fn blocking_work_that_outlives_main_keeps_its_ticket_until_it_ends() {
    expect_tickets_after_exit(
        0.0,
        "blocking_work_that_outlives_main_keeps_its_ticket_until_it_ends",
        |url| {
            let other = blocking::Client::connect(&url).unwrap();
            let (sender, receiver) = std::sync::mpsc::channel();
            Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
                .unwrap()
                .block_on(async {
                    let ticket = Client::connect(url)
                        .await
                        .unwrap()
                        .acquire(key("k"))
                        .lease(HOUR)
                        .await
                        .unwrap();
                    let (begin, begun) = tokio::sync::oneshot::channel();
                    tokio::task::spawn_blocking(move || {
                        begin.send(()).unwrap();
                        std::thread::sleep(units(2));
                        sender
                            .send(other.inspect(key("k")).unwrap().holder_count)
                            .unwrap();
                        drop(ticket);
                    });
                    begun.await.unwrap();
                });
            assert_eq!(receiver.recv_timeout(patience()), Ok(1));
        },
    );
}

/// REQ-SHUT-EXIT REQ-SHUT-EXITONLY
#[test]
fn a_static_blocking_client_releases_only_dropped_tickets_at_exit() {
    static CLIENT: OnceLock<blocking::Client> = OnceLock::new();
    expect_tickets_after_exit(
        1.0,
        "a_static_blocking_client_releases_only_dropped_tickets_at_exit",
        |url| {
            let client =
                CLIENT.get_or_init(|| blocking::Client::connect(slow_relay(&url)).unwrap());
            std::mem::forget(client.acquire(key("held")).lease(HOUR).wait().unwrap());
            drop(client.acquire(key("k")).lease(HOUR).wait().unwrap());
        },
    );
}

thread_local! {
    /// Tickets that end after the client's exit hook, if they are set before any ticket is dropped.
    static KEPT: RefCell<Vec<blocking::Ticket>> = const { RefCell::new(Vec::new()) };
}

/// Acquires keys with a client that is never dropped, like one in a `static`.
fn acquire_many(url: &str, count: u32) -> Vec<blocking::Ticket> {
    let client = Box::leak(Box::new(blocking::Client::connect(url).unwrap()));
    let acquire = |number| client.acquire(key(number)).lease(HOUR).wait().unwrap();
    (0..count).map(acquire).collect()
}

/// REQ-SHUT-EXIT: a round trip for each ticket would take ten seconds.
#[test]
fn a_thread_that_has_waited_for_a_second_releases_its_other_tickets_together() {
    let server = Server::start();
    let client = blocking::Client::connect(slow_relay(&server.url)).unwrap();
    let acquire = |number| client.acquire(key(number)).lease(HOUR).wait().unwrap();
    let mut tickets: Vec<_> = std::thread::scope(|scope| {
        let calls = Vec::from_iter((0..101).map(|number| scope.spawn(move || acquire(number))));
        calls.into_iter().map(|call| call.join().unwrap()).collect()
    });
    let began = Instant::now();
    let thread = std::thread::spawn(move || {
        let dropped = tickets.pop();
        KEPT.set(tickets);
        drop(dropped);
    });
    thread.join().unwrap();
    let took = began.elapsed();
    assert!(took < Duration::from_secs(8), "{took:?}");
    server.expect_counts(0.0, 0.0);
}

/// REQ-SHUT-EXIT: the answers take more than a second in all.
#[test]
fn a_thread_that_ends_waits_for_each_answer_of_a_slow_server() {
    expect_tickets_after_exit(
        0.0,
        "a_thread_that_ends_waits_for_each_answer_of_a_slow_server",
        |url| {
            let mut tickets = acquire_many(&slow_relay(&url), 14);
            let dropped = tickets.pop();
            KEPT.set(tickets);
            drop(dropped);
        },
    );
}

/// REQ-SHUT-EXIT
#[test]
fn a_thread_that_has_waited_for_a_dead_server_still_writes_its_other_releases() {
    expect_tickets_after_exit(
        0.0,
        "a_thread_that_has_waited_for_a_dead_server_still_writes_its_other_releases",
        |url| {
            KEPT.set(acquire_many(&url, 1));
            let dead = Server::start();
            let dropped = acquire_many(&dead.url, 1);
            drop(dead);
            drop(dropped);
        },
    );
}

/// REQ-SHUT-EXIT: with the server gone, the release can only use up its second.
#[test]
fn a_thread_that_dropped_a_ticket_waits_a_second_when_it_ends() {
    let mut server = Server::start();
    let client = blocking::Client::connect(&server.url).unwrap();
    let ticket = client.acquire("k").lease(HOUR).wait().unwrap();
    server.kill();
    let began = std::time::Instant::now();
    std::thread::spawn(move || drop(ticket)).join().unwrap();
    assert!(
        (Duration::from_millis(900)..patience()).contains(&began.elapsed()),
        "{:?}",
        began.elapsed()
    );
}

/// REQ-SHUT-EXIT: a wait for each ticket would take a minute.
#[test]
fn a_thread_that_ends_waits_only_once_for_a_dead_server() {
    let mut server = Server::start();
    let client = blocking::Client::connect(&server.url).unwrap();
    let acquire = |number| client.acquire(key(number)).lease(HOUR).wait().unwrap();
    let (dropped, kept) = (acquire(0), (1..60).map(acquire).collect());
    server.kill();
    let began = Instant::now();
    let thread = std::thread::spawn(move || {
        KEPT.set(kept);
        drop(dropped); // The client's exit hook is registered last, and so runs before KEPT ends.
    });
    thread.join().unwrap();
    assert!(began.elapsed() < Duration::from_secs(30));
}
