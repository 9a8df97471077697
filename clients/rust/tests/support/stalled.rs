//! Loses tickets while their runtime is blocked.

use super::{Server, patience};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use ticketing::{Builder, Error, LostReason};

/// Checks that a block, and a release behind an unread reply, report the loss that `lose` causes.
/// `lose` blocks the runtime, and gets a reference to the ticket.
pub async fn expect_losses(
    server: &mut Server,
    builder: impl Fn() -> Builder,
    lose: impl Fn(&mut Server, String),
) {
    let client = builder().url(&server.url).connect().await.unwrap();
    let acquire = |key| client.acquire(key).lease(patience() * 10);
    let block = acquire("block").with_ticket(|ticket| {
        lose(server, format!("{}:block", ticket.token()));
        async { Ok::<(), Error>(()) }
    });
    let left = block.await;

    let ticket = acquire("release").await.unwrap();
    let mut unread = pin!(acquire("unread").into_future());
    assert!(poll_fn(|cx| Poll::Ready(unread.as_mut().poll(cx).is_pending())).await);
    tokio::task::yield_now().await; // The I/O task writes the request.
    server.expect_counts(2.0, 0.0);
    lose(server, format!("{}:release", ticket.token()));
    let released = ticket.release().await;

    let reasons = [left, released].map(|result| result.map_err(|error| error.lost_reason()));
    assert_eq!(reasons, [Err(Some(LostReason::NotHeld)); 2]);
}
