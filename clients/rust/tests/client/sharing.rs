//! Tests semaphores, readers and `inspect` against a real server, and the fake against the same rules.

use crate::support;
use crate::support::Server;
use std::time::Duration;
use ticketing::{Builder, FakeClient, Kind, Result, blocking};

fn refuses_wrong_limits(client: &blocking::Client) {
    for (acquire, cause) in [
        (client.acquire("k").limit(0), "(got 0)"),
        (client.acquire("k").limit(65_535), "(got 65535)"),
        (client.acquire("k").limit(65_538), "(got 65538)"),
        (client.acquire("k").limit(1).shared(true), "combined"),
        (client.acquire_set(["k"]).limit(1), "set"),
        (client.acquire_set(["a", "b"]).shared(true), "set"),
    ] {
        let error = acquire.wait().unwrap_err();
        assert!(
            error.kind() == Kind::InvalidArgument && error.to_string().contains(cause),
            "{error}"
        );
    }
    assert_eq!(
        client.try_acquire("k").limit(0).call().unwrap_err().kind(),
        Kind::InvalidArgument
    );
    assert_eq!(
        client.inspect("").unwrap_err().kind(),
        Kind::InvalidArgument
    );
}

fn lets_the_smallest_limit_win(client: &blocking::Client) -> Result<()> {
    let fits = |limit| {
        client
            .try_acquire("k")
            .limit(limit)
            .call()
            .map(|ticket| ticket.is_some())
    };
    let reader = client.acquire("k").shared(true).wait()?;
    assert!(!fits(1)? && fits(2)? && fits(65_534)?);
    let narrow = client.acquire("k").limit(2).shared(false).wait()?;
    assert!(!fits(3)? && client.try_acquire("k").shared(true).call()?.is_none());
    let narrow = client.adopt(narrow.hand_over()?).call()?;
    let found = client.inspect("k")?;
    let holders: Vec<_> = found
        .holders
        .iter()
        .map(|holder| (holder.token, holder.limit, holder.shared))
        .collect();
    assert_eq!(
        holders,
        [
            (reader.token(), None, true),
            (narrow.token(), Some(2), false)
        ]
    );
    assert!(found.holders[0].remaining > Duration::ZERO);
    narrow.release()?;
    let more = (0..19)
        .map(|_| client.acquire("k").shared(true).wait())
        .collect::<Result<Vec<_>>>()?;
    let found = client.inspect("k")?;
    assert_eq!(
        (found.holders.len(), found.holder_count, found.waiter_count),
        (16, 20, 0)
    );
    drop((reader, more));
    assert!(fits(1)?);
    assert_eq!(client.inspect("k")?, ticketing::Inspection::default());
    Ok(())
}

#[test]
fn the_fake_and_the_server_follow_the_same_rules() -> Result<()> {
    let server = Server::start();
    for client in [
        FakeClient::new().blocking(),
        blocking::Client::connect(&server.url)?,
    ] {
        refuses_wrong_limits(&client);
        lets_the_smallest_limit_win(&client)?;
    }
    Ok(())
}

#[test]
fn the_fake_loses_every_holder_of_a_key() -> Result<()> {
    let fake = FakeClient::new();
    let client = fake.blocking();
    let tickets = [
        client.acquire("k").limit(2).wait()?,
        client.acquire("k").limit(2).wait()?,
    ];
    assert_eq!(client.inspect("k")?.holders[1].name, "fake");
    fake.lose("k");
    assert!(tickets.iter().all(blocking::Ticket::is_lost));
    assert_eq!(client.inspect("k")?.holder_count, 0);
    Ok(())
}

#[tokio::test]
async fn a_reader_waits_behind_a_writer() -> Result<()> {
    let server = Server::start();
    let client = Builder::new()
        .url(&server.url)
        .name("müller café")
        .key_prefix("team/")
        .connect()
        .await?;
    let reader = client.acquire("k").shared(true).await?;
    let writer = tokio::spawn(client.acquire("k").into_future());
    server_has_a_waiter(&client).await?;
    assert!(client.try_acquire("k").shared(true).await?.is_none());
    reader.release().await?;
    let writer = writer.await.expect("the writer's task")?;
    let holder = &client.inspect("k").await?.holders[0];
    assert_eq!(
        (holder.token, holder.limit, &*holder.name),
        (writer.token(), Some(1), "müller café")
    );
    writer.release().await?;
    let inside = client
        .acquire("k")
        .limit(3)
        .with_ticket(|_| client.inspect("k"))
        .await?;
    assert_eq!(inside.holders[0].limit, Some(3));
    Ok(())
}

async fn server_has_a_waiter(client: &ticketing::Client) -> Result<()> {
    let deadline = std::time::Instant::now() + support::patience();
    while client.inspect("k").await?.waiter_count != 1 {
        assert!(std::time::Instant::now() < deadline, "nobody waits");
    }
    Ok(())
}
