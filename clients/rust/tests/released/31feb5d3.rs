//! Commit 31feb5d3 added no names, but lets a program wait for a loss again and again. This program must
//! keep working without a change.

use std::future::{poll_fn, Future};
use std::pin::pin;
use std::task::Poll;

use ticketing::{Builder, FakeClient, Result};

#[tokio::main]
async fn main() -> Result<()> {
    for client in [Builder::new().key_prefix("31feb5d3/").connect_lazy()?, FakeClient::new().client()] {
        let ticket = client.acquire("leader").await?;
        for _ in 0..1000 {
            let mut lost = pin!(ticket.lost());
            assert!(poll_fn(|context| Poll::Ready(lost.as_mut().poll(context))).await.is_pending());
        }
        ticket.release().await?;
        assert_eq!(client.inspect("leader").await?.holder_count, 0);
        client.close().await;
    }
    Ok(())
}
