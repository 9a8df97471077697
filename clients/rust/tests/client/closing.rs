//! Tests what `close` does to held tickets by default, and what follows a release.

use crate::support::{Server, patience};
use crate::{subscriber, support};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use std::time::Duration;
use ticketing::{Client, FakeClient, Kind, LostReason, Result, blocking};

const HOUR: Duration = Duration::from_hours(1);

/// Returns the warnings that `program` logs on this thread.
fn warnings_of(program: impl FnOnce()) -> Vec<String> {
    support::prepare_scoped_logging();
    let lines = Arc::new(Mutex::new(Vec::new()));
    let logged = lines.clone();
    let logger = subscriber::Lines(move |line| logged.lock().unwrap().push(line));
    tracing::subscriber::with_default(logger, program);
    lines.lock().unwrap().clone()
}

fn real_and_fake(server: &Server) -> [blocking::Client; 2] {
    let real = blocking::Client::connect(&server.url).unwrap();
    [real, FakeClient::new().blocking()]
}

/// REQ-SHUT-OPTION REQ-SHUT-LEFT
#[test]
fn close_leaves_held_keys_locked_and_warns_once() {
    let server = Server::start();
    for client in real_and_fake(&server) {
        let acquire = |key| client.acquire(key).lease(HOUR).wait().unwrap();
        let warnings = warnings_of(|| {
            let tickets = ["e", "d", "c", "b", "a"].map(acquire);
            client.close();
            client.close();
            for ticket in tickets {
                let error = ticket.release().unwrap_err();
                assert_eq!(error.lost_reason(), Some(LostReason::Closed));
            }
        });
        assert_eq!(
            warnings,
            [
                "the client was closed with 5 unreleased tickets (\"e\", \"d\", \"c\" and 2 more), \
                 whose keys stay locked until their leases end; release each ticket before you \
                 close the client, or turn on release_on_close if no work can still be running"
            ]
        );
    }
    assert_eq!(server.counts(), (5.0, 0.0));
}

/// REQ-SHUT-OPTION REQ-SHUT-IDLE
#[test]
fn close_delivers_the_release_of_a_holder_that_stops() {
    let server = Server::start();
    for client in real_and_fake(&server) {
        let ticket = client.acquire("k").lease(HOUR).wait().unwrap();
        let holder = std::thread::spawn(move || ticket.wait_lost(patience()));
        assert_eq!(warnings_of(|| client.close()), [""; 0]);
        assert!(holder.join().unwrap().is_some());
    }
    server.expect_empty();
}

/// REQ-SHUT-OPTION
#[tokio::test]
async fn close_ends_async_blocks_and_frees_their_keys() {
    let server = Server::start();
    let client = Client::connect(&server.url).await.unwrap();
    let (begin, begun) = tokio::sync::oneshot::channel();
    let block = client.acquire("k").lease(HOUR).with_ticket(|_| async {
        begin.send(()).unwrap();
        std::future::pending::<Result<()>>().await
    });
    let (ended, ()) = tokio::join!(block, async {
        begun.await.unwrap();
        client.close().await;
    });
    assert_eq!(ended.unwrap_err().lost_reason(), Some(LostReason::Closed));
    server.expect_empty();
}

/// REQ-SHUT-OPTION
#[tokio::test]
async fn close_releases_a_grant_that_its_future_has_not_returned() {
    let server = Server::start();
    let client = Client::connect(&server.url).await.unwrap();
    let mut acquire = pin!(client.acquire("k").lease(HOUR).into_future());
    let mut context = Context::from_waker(Waker::noop());
    assert!(acquire.as_mut().poll(&mut context).is_pending());
    client
        .acquire("later")
        .await
        .unwrap()
        .release()
        .await
        .unwrap(); // The grant has arrived now.
    client.close().await;
    server.expect_empty();
    assert_eq!(acquire.await.unwrap_err().kind(), Kind::Closed);
}

/// REQ-SHUT-ORDER
#[test]
fn with_the_option_close_releases_held_tickets() {
    let server = Server::start();
    let builder = Client::builder().url(&server.url).release_on_close(true);
    let client = builder.connect_blocking().unwrap();
    let _ticket = client.acquire("k").lease(HOUR).wait().unwrap();
    assert_eq!(warnings_of(|| client.close()), [""; 0]);
    server.expect_empty();
}

#[test]
fn a_dropped_client_stays_open_for_its_tickets() {
    let server = Server::start();
    let client = blocking::Client::connect(&server.url).unwrap();
    let ticket = client.acquire("k").lease(HOUR).wait().unwrap();
    drop(client);
    ticket.extend(None).unwrap();
    drop(ticket);
    server.expect_empty();
    server.expect_no_connections();
}

#[test]
fn the_second_wait_after_a_release_or_hand_over_fails() {
    let server = Server::start();
    for client in real_and_fake(&server) {
        let [released, handed] = ["a", "b"].map(|key| client.acquire(key).wait().unwrap());
        let handles = [released.handle(), handed.handle()];
        assert!(released.wait_lost(Duration::ZERO).is_none());
        released.release().unwrap();
        handed.hand_over().unwrap();
        for handle in handles {
            assert!(handle.wait_lost(Duration::ZERO).is_none());
            let error = handle.wait_lost(Duration::ZERO).expect("an error");
            assert_eq!(error.kind(), Kind::NotHeld);
        }
    }
}
