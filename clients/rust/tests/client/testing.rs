//! Tests the fake client.

use crate::support::watchdog::Watchdog;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake};
use std::time::Duration;
use ticketing::{FakeClient, Kind, Lost, LostReason, Result};

#[test]
fn a_key_is_held_until_it_is_released() -> Result<()> {
    let _watchdog = Watchdog::start();
    let client = FakeClient::new().blocking();
    let ticket = client
        .acquire_set(["b", "a"])
        .lease(Duration::from_millis(1))
        .wait()?;
    assert!(ticket.remaining() > Duration::from_hours(1));
    ticket.extend(None)?;
    assert!(client.try_acquire("b").call()?.is_none());
    let error = client.acquire("a").wait().unwrap_err();
    assert_eq!(error.kind(), Kind::Timeout);
    assert!(error.ended_by_server());
    drop(ticket);
    assert_eq!(
        client.acquire("b").wait()?.token(),
        1_800_000_000_000_000_002
    );
    client.close();
    Ok(())
}

#[tokio::test]
async fn a_ticket_reports_the_lease_of_its_call() -> Result<()> {
    let _watchdog = Watchdog::start();
    let client = FakeClient::new().client();
    assert_eq!(client.acquire("a").await?.lease(), Duration::from_secs(30));
    let lease = Duration::from_millis(1);
    let ticket = client.acquire("a").lease(lease).await?;
    assert_eq!(ticket.lease(), lease);
    let adopted = client.adopt(ticket.hand_over()?).lease(2 * lease).await?;
    assert_eq!(adopted.lease(), 2 * lease);
    assert!(adopted.remaining() > Duration::from_hours(1));
    Ok(())
}

#[tokio::test]
async fn a_loss_cancels_the_body_and_frees_the_key() -> Result<()> {
    let _watchdog = Watchdog::start();
    let fake = FakeClient::new();
    let body = |_| {
        fake.lose("k");
        std::future::pending::<Result<()>>()
    };
    let error = fake.client().with_ticket("k", body).await.unwrap_err();
    assert_eq!(error.lost_reason(), Some(LostReason::Operator));
    fake.client().acquire("k").await?.release().await
}

#[tokio::test]
async fn a_key_stays_held_during_a_hand_over() -> Result<()> {
    let _watchdog = Watchdog::start();
    let client = FakeClient::new().client();
    let reference = client.acquire("k").await?.hand_over()?;
    assert!(client.try_acquire("k").await?.is_none());
    let adopted = client.adopt(&reference).await?;
    assert_eq!(adopted.token(), 1_800_000_000_000_000_001);
    adopted.release().await?;
    assert_eq!(
        client.adopt(reference).await.unwrap_err().kind(),
        Kind::NotHeld
    );
    Ok(())
}

#[tokio::test]
async fn closing_loses_tickets_and_fails_later_calls() -> Result<()> {
    let _watchdog = Watchdog::start();
    let client = FakeClient::new().client();
    let ticket = client.acquire("k").await?;
    client.ping().await?;
    client.close().await;
    assert_eq!(ticket.lost().await.lost_reason(), Some(LostReason::Closed));
    assert_eq!(client.ping().await.unwrap_err().kind(), Kind::Closed);
    Ok(())
}

/// REQ-HOST-COST: each request of a program may watch one long-lived ticket for a moment.
#[test]
fn a_loss_wakes_current_watchers_and_stale_wakers_are_freed() {
    struct Woken(AtomicBool);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (ticket, lose) = ticketing::fake_ticket(1, ["k"]);
    let watch = |lost: &mut Lost| {
        let woken = Arc::new(Woken(AtomicBool::new(false)));
        assert!(
            Pin::new(lost)
                .poll(&mut Context::from_waker(&woken.clone().into()))
                .is_pending()
        );
        woken
    };
    let (mut moved, mut other) = (ticket.lost(), ticket.lost());
    let gone = [watch(&mut moved), watch(&mut ticket.lost())];
    let watching = [watch(&mut moved), watch(&mut other)];
    assert_eq!(gone.each_ref().map(Arc::strong_count), [1, 1]);
    lose();
    assert!(watching.iter().all(|woken| woken.0.load(Ordering::Relaxed)));
}
