//! Tests the client inside programs that block, panic or exit.

use crate::support::stalled::expect_losses;
use crate::support::watchdog::Watchdog;
use crate::support::{Server, patience, units};
use crate::{subscriber, support};
use std::sync::{Mutex, mpsc};
use std::time::Duration;
use ticketing::{Client, Kind, blocking};
use tokio::runtime::Builder;

const HOUR: Duration = Duration::from_hours(1);

/// REQ-HOST-APART
#[test]
fn a_hook_can_release_and_drop_tickets() {
    let server = Server::start();
    let (give, given) = mpsc::channel::<[blocking::Ticket; 2]>();
    let (given, (sender, receiver)) = (Mutex::new(given), mpsc::channel());
    let builder = Client::builder().url(&server.url).on_event(move |_| {
        if let Ok([released, _dropped]) = given.lock().unwrap().try_recv() {
            sender.send(released.release()).unwrap();
        }
    });
    let client = builder.connect_blocking().unwrap();
    give.send(["a", "b"].map(|key| client.acquire(key).lease(HOUR).wait().unwrap()))
        .unwrap();
    drop(client.acquire("c").wait().unwrap());
    receiver.recv_timeout(patience()).unwrap().unwrap();
    client
        .acquire("b")
        .wait_timeout(patience())
        .wait()
        .unwrap()
        .release()
        .unwrap();
}

/// REQ-HOST-APART: the logger blocks on the loss of one ticket, and another is still renewed.
#[test]
fn a_blocked_logger_delays_no_renewal() {
    let server = Server::start();
    let (go_on, receiver) = mpsc::channel::<()>();
    let (sender, mut logged) = tokio::sync::mpsc::unbounded_channel::<String>();
    let receiver = Mutex::new(receiver);
    let logger = subscriber::Lines(move |line| {
        let _ = sender.send(line);
        let _ = receiver.lock().unwrap().recv_timeout(patience());
    });
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    support::prepare_scoped_logging();
    tracing::subscriber::with_default(logger, || {
        runtime.block_on(async {
            let client = Client::connect(&server.url).await.unwrap();
            let kept = client.acquire("kept").lease(units(50)).await.unwrap();
            let _lost = client
                .acquire("lost")
                .lease(units(30))
                .auto_extend(false)
                .await
                .unwrap();
            let line = tokio::time::timeout(patience(), logged.recv()).await;
            assert!(line.unwrap().unwrap().contains("\"lost\""));
            let renewed = kept.expires_at() + units(10);
            while kept.expires_at() < renewed && !kept.is_lost() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            assert!(!kept.is_lost());
            drop(go_on);
        });
    });
}

/// REQ-HOST-APART
#[test]
fn a_full_blocking_pool_delays_no_connection() {
    let server = Server::start();
    let runtime = Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(1)
        .build()
        .unwrap();
    let (go_on, receiver) = mpsc::channel::<()>();
    runtime.spawn_blocking(move || receiver.recv());
    let connected = runtime.block_on(Client::connect(
        server.url.replace("127.0.0.1", "localhost"),
    ));
    drop(go_on);
    connected.unwrap();
}

/// REQ-HOST-DEATH: no thread can be started for the hook, because no stack of this size fits.
#[test]
fn a_lack_of_threads_does_not_end_the_client() {
    let server = Server::start();
    let runtime = Builder::new_current_thread()
        .enable_all()
        .thread_stack_size(usize::MAX / 4)
        .build()
        .unwrap();
    runtime.block_on(async {
        let client = Client::builder()
            .url(&server.url)
            .on_event(|_| {})
            .connect()
            .await
            .unwrap();
        client.acquire("k").await.unwrap().release().await.unwrap();
    });
}

/// REQ-HOST-DEATH: without tokio's I/O driver, the task that connects panics.
#[test]
fn the_death_of_a_task_fails_the_calls() {
    let _watchdog = Watchdog::start();
    let runtime = Builder::new_current_thread().enable_time().build().unwrap();
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let error = runtime
        .block_on(Client::connect(format!(
            "ticketing://{}",
            server.local_addr().unwrap()
        )))
        .unwrap_err();
    assert!(
        error.kind() == Kind::Closed && error.to_string().contains("panicked"),
        "{error}"
    );
}

/// REQ-SHUT-EXIT REQ-SHUT-EXITONLY: `main` drops one ticket and returns, while another is in use.
#[test]
fn the_end_of_the_runtime_sends_pending_releases_and_no_others() {
    let server = Server::start();
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let used = runtime.block_on(async {
        let client = Client::connect(&server.url).await.unwrap();
        let used = client.acquire("used").lease(HOUR).await.unwrap();
        drop(client.acquire("dropped").lease(HOUR).await.unwrap());
        used
    });
    drop(runtime);
    assert!(used.is_lost());
    server.expect_counts(1.0, 0.0);
    blocking::Client::connect(&server.url)
        .unwrap()
        .adopt(format!("{}:used", used.token()))
        .call()
        .unwrap()
        .release()
        .unwrap();
}

/// REQ-SHUT-EXIT REQ-BOUND-QUEUED REQ-SCOPE-LEAVE
#[test]
fn while_the_server_is_down_a_block_ends_and_dropping_the_client_waits_a_second() {
    let mut server = Server::start();
    let client = Client::builder()
        .url(&server.url)
        .reply_timeout(units(2))
        .connect_blocking()
        .unwrap();
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let left = client.acquire("k").lease(HOUR).with_ticket(|_| {
            server.kill();
            ticketing::Result::Ok(())
        });
        let began = std::time::Instant::now();
        drop(client);
        sender.send((left, began.elapsed()))
    });
    let (left, waited) = receiver
        .recv_timeout(patience())
        .expect("the end of the block");
    left.unwrap();
    assert!(
        waited >= Duration::from_millis(900),
        "the queued release got only {waited:?}"
    );
}

/// The README's pattern for work that outlives a cancelled caller.
#[tokio::test]
async fn a_ticket_that_was_moved_into_blocking_work_outlives_its_caller() {
    let server = Server::start();
    let client = Client::connect(&server.url).await.unwrap();
    let (go_on, receiver) = mpsc::channel::<()>();
    let ticket = client.acquire("report").await.unwrap();
    let work = tokio::task::spawn_blocking(move || receiver.recv().map(|()| ticket.token()));
    tokio::time::timeout(Duration::ZERO, work)
        .await
        .unwrap_err();
    assert!(client.try_acquire("report").await.unwrap().is_none());
    go_on.send(()).unwrap();
    client
        .acquire("report")
        .wait_timeout(patience())
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

/// The README's warning about a current-thread runtime that is kept between calls.
#[test]
fn an_idle_runtime_sends_a_release_in_its_next_block_on() {
    let server = Server::start();
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let client = runtime.block_on(Client::connect(&server.url)).unwrap();
    drop(
        runtime
            .block_on(async { client.acquire("k").lease(HOUR).await })
            .unwrap(),
    );
    assert_eq!(server.counts(), (1.0, 0.0));
    runtime.block_on(client.ping()).unwrap();
    server.expect_empty();
}

/// REQ-SCOPE-REPORT
#[tokio::test]
async fn a_release_reports_a_restart_during_a_stall() {
    expect_losses(&mut Server::start(), Client::builder, |server, _| {
        server.start_again()
    })
    .await;
}

/// REQ-SCOPE-REPORT
#[test]
fn a_blocking_block_reports_a_restart() {
    let mut server = Server::start();
    let client = blocking::Client::connect(&server.url).unwrap();
    let left = client.acquire("k").lease(HOUR).with_ticket(|_| {
        server.start_again();
        Ok::<(), ticketing::Error>(())
    });
    assert_eq!(left.unwrap_err().kind(), Kind::Lost);
}
