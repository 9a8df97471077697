//! Tests the blocking client against a real server.

use crate::support;
use crate::support::Server;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use ticketing::blocking::Canceller;
use ticketing::{Builder, FakeClient, Kind, blocking};

const MINUTE: Duration = Duration::from_mins(1);

#[test]
fn threads_acquire_a_key_in_turn() {
    let server = Server::start();
    let client = blocking::Client::connect(&server.url).unwrap();
    let first = client.acquire("k").lease(MINUTE).wait().unwrap();
    assert!(client.try_acquire("k").call().unwrap().is_none());
    let timed_out = client
        .acquire("k")
        .wait_timeout(Duration::from_millis(20))
        .wait()
        .unwrap_err();
    assert_eq!(timed_out.kind(), Kind::Timeout);
    assert!(first.wait_lost(Duration::from_millis(5)).is_none());
    let waiting = std::thread::spawn({
        let client = client.clone();
        move || client.acquire("k").wait()
    });
    first.release().unwrap();
    let second = waiting.join().unwrap().unwrap();
    second.extend(MINUTE).unwrap();
    let reference = second.hand_over().unwrap();
    client
        .adopt(reference)
        .lease(MINUTE)
        .call()
        .unwrap()
        .release()
        .unwrap();
    let short = client
        .acquire("k")
        .lease(support::units(30))
        .auto_extend(false)
        .wait()
        .unwrap();
    assert_eq!(
        short.wait_lost(support::patience()).expect("a loss").kind(),
        Kind::Lost
    );
    assert!(short.is_lost());
    let value: ticketing::Result<u32> =
        client.with_ticket("scope", |ticket| Ok(ticket.key().len() as u32));
    assert_eq!(value.unwrap(), 5);
    drop(client.acquire("dropped").wait().unwrap());
    server.expect_empty();
    client.ping().unwrap();
    client.close();
    assert_eq!(client.ping().unwrap_err().kind(), Kind::Closed);
}

#[test]
fn a_waiter_keeps_its_place_until_another_thread_cancels_it() {
    let server = Server::start();
    let client = blocking::Client::connect(&server.url).unwrap();
    let holder = client.acquire("k").wait().unwrap();
    let stop = Canceller::new();
    let start = |acquire: blocking::Acquire, waiters| {
        let acquire = acquire.canceller(&stop).wait_timeout(support::patience());
        let thread = std::thread::spawn(move || acquire.wait());
        server.expect_counts(1.0, waiters);
        thread
    };
    let first = start(client.acquire("k"), 1.0);
    let cancelled = [
        start(client.acquire("k").shared(true), 2.0),
        start(client.acquire_set(["k", "other"]), 3.0),
    ];
    holder.release().unwrap();
    let ticket = first.join().unwrap().unwrap();
    assert!(!stop.is_cancelled());
    stop.cancel();
    for thread in cancelled {
        assert_eq!(thread.join().unwrap().unwrap_err().kind(), Kind::Cancelled);
    }
    server.expect_counts(1.0, 0.0);
    ticket.release().unwrap();

    let block = client.acquire("k").canceller(&stop);
    let ended: ticketing::Result<()> = block.with_ticket(|_| panic!("the block began"));
    assert_eq!(ended.unwrap_err().kind(), Kind::Cancelled);
    assert!(stop.is_cancelled());
    server.expect_empty();
}

#[test]
fn a_cancel_that_crosses_its_grant_leaves_no_ticket() {
    let server = Server::start();
    let client = blocking::Client::connect(&server.url).unwrap();
    let acquire = || {
        let lease = Duration::from_hours(1);
        let acquire = client.acquire("k").lease(lease);
        acquire.wait_timeout(support::patience())
    };
    for round in 0..100 {
        let (holder, stop) = (acquire().wait().unwrap(), Canceller::new());
        std::thread::scope(|scope| {
            scope.spawn(|| drop(acquire().canceller(&stop).wait()));
            client.ping().unwrap();
            if round % 2 == 0 {
                drop(holder);
            } else {
                holder.release().unwrap();
            }
            stop.cancel();
        });
    }
    server.expect_empty();
}

#[test]
fn a_lazy_client_refuses_connect_for() {
    let builder = Builder::new().url("ticketing://unused").connect_for(MINUTE);
    let error = builder.connect_lazy_blocking().unwrap_err();
    assert_eq!(error.kind(), Kind::InvalidArgument);
    assert!(error.to_string().contains("connect_for"), "{error}");
}

/// REQ-CONNECT-LAZY
#[test]
fn a_lazy_client_connects_on_first_use() {
    assert_eq!(
        Builder::new()
            .url("nonsense")
            .connect_lazy_blocking()
            .unwrap_err()
            .kind(),
        Kind::InvalidArgument
    );
    let folder = support::Folder::new();
    let socket = folder.file("socket");
    let client = Builder::new()
        .url(format!("ticketing+unix://{socket}"))
        .connect_lazy_blocking()
        .unwrap();
    let _server = Server::with(
        &[
            "--listen",
            &format!("unix:{socket}"),
            "--http-listen",
            "127.0.0.1:0",
        ],
        &[],
    );
    client
        .acquire("k")
        .wait_timeout(support::patience())
        .wait()
        .unwrap()
        .release()
        .unwrap();
}

#[test]
fn the_fake_refuses_and_releases_like_the_real_client() {
    let server = Server::start();
    for client in [
        FakeClient::new().blocking(),
        blocking::Client::connect(&server.url).unwrap(),
    ] {
        let refusals = [
            client.acquire("").wait(),
            client.acquire([0; 129]).wait(),
            client.acquire_set((0..17).map(|at| [at])).wait(),
            client.acquire("k").lease(Duration::ZERO).wait(),
            client
                .acquire("k")
                .wait_timeout(Duration::from_secs(1 << 40))
                .wait(),
            client.adopt("k").call(),
        ];
        assert_eq!(
            refusals.map(|refusal| refusal.unwrap_err().kind()),
            [Kind::InvalidArgument; 6]
        );
        type Body = fn(&blocking::Ticket) -> Result<(), Box<dyn std::error::Error>>;
        let bodies: [Body; 3] = [
            |_| Ok(()),
            |_| Err("the body's own".into()),
            |_| panic!("a panic of the body"),
        ];
        let ends = bodies.map(|body| {
            let end = catch_unwind(AssertUnwindSafe(|| client.with_ticket("k", body).is_ok())).ok();
            client
                .try_acquire("k")
                .call()
                .unwrap()
                .expect("a free key")
                .release()
                .unwrap();
            end
        });
        assert_eq!(ends, [Some(true), Some(false), None]);
    }
}

#[test]
fn the_longest_duration_means_no_limit() {
    let server = Server::start();
    let builder = blocking::Client::builder()
        .url(&server.url)
        .wait_timeout(Duration::MAX);
    let client = builder
        .connect_for(Duration::MAX)
        .reply_timeout(Duration::MAX)
        .connect_blocking()
        .unwrap();
    client
        .acquire("k")
        .wait_timeout(Duration::MAX)
        .wait()
        .unwrap()
        .release()
        .unwrap();
    let error = client.acquire("k").lease(Duration::MAX).wait().unwrap_err();
    assert!(
        error.to_string().contains("the lease must be at most"),
        "{error}"
    );
}
