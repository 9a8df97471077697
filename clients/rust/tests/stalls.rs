//! Tests the client on a runtime that the program blocks. The steps aren't scaled, because they
//! must be longer than the client's fixed timeouts.

mod support;

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::thread::sleep;
use std::time::{Duration, Instant};
use support::stalled::expect_losses;
use support::{Server, patience, units};
use ticketing::{Client, Result};
use tokio::runtime::{Builder, Runtime};

/// Starts a server with a cluster's idle timeout of 6 s.
fn strict_server() -> Server {
    Server::with(&["--listen", "127.0.0.1:0", "--keepalive", "2s"], &[])
}

fn one_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Works for longer than the default lease, and awaits `pause` between its steps.
async fn job<F: Future>(url: String, step_ms: u64, pause: fn() -> F) -> Result<()> {
    let client = Client::connect(url).await?;
    let ticket = client.acquire(format!("job/{step_ms}")).await?;
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(35) {
        sleep(Duration::from_millis(step_ms));
        pause().await;
    }
    ticket.extend(None).await?;
    ticket.release().await?;
    client.close().await;
    Ok(())
}

/// Runs the job with several lengths of step at once, each on a thread of its own.
fn with_each_step(run: impl Fn(String, u64) -> Result<()> + Sync) {
    let server = strict_server();
    let (url, run) = (&server.url, &run);
    let failures: Vec<String> = std::thread::scope(|scope| {
        let jobs = [400, 2500, 4000]
            .map(|step_ms| (step_ms, scope.spawn(move || run(url.clone(), step_ms))));
        jobs.into_iter()
            .filter_map(|(ms, job)| Some(format!("{ms} ms: {}", job.join().unwrap().err()?)))
            .collect()
    });
    assert!(failures.is_empty(), "{failures:#?}");
    server.expect_empty();
}

/// REQ-HOST-TURNS
#[test]
fn main_keeps_its_ticket_if_it_yields_between_steps() {
    with_each_step(|url, step_ms| one_thread().block_on(job(url, step_ms, tokio::task::yield_now)));
}

/// REQ-HOST-TURNS
#[test]
fn main_keeps_its_ticket_if_it_sleeps_between_steps() {
    with_each_step(|url, ms| {
        one_thread().block_on(job(url, ms, || {
            tokio::time::sleep(Duration::from_millis(1))
        }))
    });
}

/// REQ-HOST-TURNS
#[test]
fn a_task_keeps_its_ticket_if_it_yields_between_steps() {
    with_each_step(|url, step_ms| {
        let runtime = one_thread();
        runtime
            .block_on(runtime.spawn(job(url, step_ms, tokio::task::yield_now)))
            .unwrap()
    });
}

/// REQ-HOST-TURNS
#[test]
fn a_task_on_the_only_worker_keeps_its_ticket_if_it_yields_between_steps() {
    with_each_step(|url, step_ms| {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        runtime
            .block_on(runtime.spawn(job(url, step_ms, tokio::task::yield_now)))
            .unwrap()
    });
}

/// REQ-SHUT-EXIT REQ-HOST-TURNS: the steps make the client leave the runtime.
#[test]
fn a_client_on_its_own_thread_still_ends_with_its_runtime() {
    let (server, runtime) = (Server::start(), one_thread());
    let kept = runtime.block_on(async {
        let client = Client::connect(&server.url).await.unwrap();
        let [kept, dropped] =
            ["kept", "dropped"].map(|key| client.acquire(key).lease(patience() * 2));
        let (kept, _dropped) = (kept.await.unwrap(), dropped.await.unwrap());
        for _ in 0..4 {
            sleep(Duration::from_secs(2));
            tokio::task::yield_now().await;
        }
        kept
    });
    drop(runtime);
    assert!(kept.is_lost());
    server.expect_counts(1.0, 0.0);
}

/// Starts a call, gives the client some turns, blocks the runtime, and then awaits the call.
async fn stalled<F: IntoFuture>(call: F, turns: u32, stall: Duration) -> F::Output {
    let mut call = pin!(call.into_future());
    for turn in 0..=turns {
        if turn > 0 {
            tokio::task::yield_now().await;
        }
        if let Poll::Ready(result) = poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx))).await {
            return result;
        }
    }
    sleep(stall);
    call.await
}

/// REQ-HOST-STALL
#[tokio::test]
async fn a_stall_while_connecting_is_not_blamed_on_the_server() {
    let server = Server::start();
    for turns in 0..3 {
        let connected = stalled(
            Client::connect(&server.url),
            turns,
            Duration::from_millis(3500),
        )
        .await;
        connected
            .unwrap_or_else(|error| panic!("after {turns} turns: {error}"))
            .close()
            .await;
    }
}

/// REQ-HOST-STALL
#[tokio::test]
async fn a_stall_during_a_try_is_not_blamed_on_the_server() {
    let server = Server::start();
    let client = Client::builder()
        .url(&server.url)
        .reply_timeout(units(15))
        .connect()
        .await
        .unwrap();
    for turns in 0..2 {
        let tried = stalled(client.try_acquire("k").lease(patience()), turns, units(18)).await;
        tried
            .unwrap_or_else(|error| panic!("after {turns} turns: {error}"))
            .unwrap()
            .release()
            .await
            .unwrap();
    }
}

/// REQ-HOST-STALL: discounting must not make a timeout endless.
#[tokio::test]
async fn a_silent_server_times_out_although_the_program_keeps_stalling() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let connecting = tokio::spawn(Client::connect(format!(
        "ticketing://{}",
        silent.local_addr().unwrap()
    )));
    let began = Instant::now();
    while !connecting.is_finished() {
        assert!(began.elapsed() < patience(), "it never gave up");
        sleep(Duration::from_millis(100));
        tokio::task::yield_now().await;
    }
    let error = connecting.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("no greeting"), "{error}");
}

/// REQ-SCOPE-REPORT: the server can't report the loss, because it has closed the idle connection.
#[tokio::test]
async fn a_release_reports_a_loss_during_a_long_stall() {
    expect_losses(
        &mut strict_server(),
        Client::builder,
        |server, reference| {
            server.expect_no_connections();
            let other = ticketing::blocking::Client::connect(&server.url).unwrap();
            other.adopt(reference).call().unwrap().release().unwrap();
        },
    )
    .await;
}
