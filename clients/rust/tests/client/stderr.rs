//! Tests what reaches standard error. Each test runs itself again as the program.

use crate::support::watchdog::Watchdog;
use crate::support::{Server, units};
use crate::{subscriber, support};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, mpsc};
use std::task::{Context, Wake, Waker};
use std::time::Duration;
use ticketing::wire::constants_gen::{OP_RELEASE, REPLY_GRANTED};
use ticketing::{Client, FakeClient, Result, blocking};

const URL_VARIABLE: &str = "TEST_STDERR_URL";
const NO_SERVER: &str = "ticketing://unused";
const FAKE_LOSS: &str = "the ticket for \"k\" with token 1800000000000000001 is lost (operator)";
const DROPPED: &str = "; the program dropped it without a release";

/// Runs `program` if this process is a test's second run, and returns whether it is.
fn is_child(program: impl FnOnce(&str)) -> bool {
    std::env::var(URL_VARIABLE).map(|url| program(&url)).is_ok()
}

fn child(url: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", std::thread::current().name().unwrap()])
        .args(["--test-threads=1", "--nocapture"])
        .env(URL_VARIABLE, url)
        .env_remove("TICKETING_KEY_PREFIX");
    command
}

#[track_caller]
fn stderr_lines(ended: Output) -> Vec<String> {
    let has_run = String::from_utf8_lossy(&ended.stdout).contains("1 passed");
    assert!(ended.status.success() && has_run, "{ended:?}");
    let text = String::from_utf8(ended.stderr).unwrap();
    text.lines().map(str::to_owned).collect()
}

#[track_caller]
fn run_child(url: &str) -> Vec<String> {
    stderr_lines(child(url).output().unwrap())
}

fn runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap()
}

fn drop_a_lost_ticket() {
    let fake = FakeClient::new();
    let _ticket = fake.blocking().acquire("k").wait().unwrap();
    fake.lose("k");
}

/// Releases a ticket from another client.
fn take_away(url: &str, key: &str, token: u64) {
    let other = blocking::Client::connect(url).unwrap();
    let adopted = other.adopt(format!("{token}:{key}")).call().unwrap();
    adopted.release().unwrap();
    other.close();
}

/// Returns the URL of a relay that holds back the server's bytes after each grant, until the client
/// writes again. A notice of a loss therefore crosses the release.
fn crossing_relay(url: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let relay_url = format!("ticketing://{}", listener.local_addr().unwrap());
    let mut server = TcpStream::connect(url.trim_start_matches("ticketing://")).unwrap();
    std::thread::spawn(move || {
        let mut client = listener.accept().unwrap().0;
        let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
        let (release_sent, release) = mpsc::channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 1024];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                to.write_all(&buffer[..count]).unwrap();
                if buffer[0] == REPLY_GRANTED {
                    let _ = release.recv(); // It fails if the client has left.
                }
            }
        });
        let mut buffer = [0; 1024];
        while let Ok(count @ 1..) = client.read(&mut buffer) {
            server.write_all(&buffer[..count]).unwrap();
            if buffer[0] == OP_RELEASE {
                release_sent.send(()).unwrap();
            }
        }
    });
    relay_url
}

/// REQ-SCOPE-DESTRUCTOR
#[test]
fn a_dropped_ticket_reports_its_loss() {
    let program = |_: &str| {
        drop_a_lost_ticket();
        let fake = FakeClient::new();
        runtime().block_on(async {
            let _ticket = fake.client().acquire("k").await.unwrap();
            fake.lose("k");
        });
    };
    if !is_child(program) {
        let line = format!("ticketing: {FAKE_LOSS}{DROPPED}");
        assert_eq!(run_child(NO_SERVER), [line.clone(), line]);
    }
}

#[test]
fn nothing_is_written_without_a_loss_or_after_a_call_has_reported_it() {
    let program = |_: &str| {
        let fake = FakeClient::new();
        let client = fake.blocking();
        let lost = || {
            let ticket = client.acquire("k").wait().unwrap();
            fake.lose("k");
            ticket
        };
        lost().release().unwrap_err();
        lost().handle().release().unwrap_err();
        lost().hand_over().unwrap_err();
        let lose = || {
            fake.lose("k");
            Result::Ok(())
        };
        client.with_ticket("k", |_| lose()).unwrap_err();
        let asynchronous = fake.client();
        let cancelled = asynchronous.with_ticket("k", |_| async {
            lose()?;
            std::future::pending::<Result<()>>().await
        });
        runtime().block_on(cancelled).unwrap_err();

        drop(client.acquire("k").wait().unwrap());
        client.close();
    };
    if !is_child(program) {
        assert_eq!(run_child(NO_SERVER), [""; 0]);
    }
}

/// REQ-SHUT-LEFT
#[test]
fn a_close_that_leaves_a_ticket_warns_once_even_if_it_is_cancelled() {
    struct Sending(mpsc::Sender<()>);
    impl Wake for Sending {
        fn wake(self: Arc<Self>) {
            self.0.send(()).unwrap();
        }
    }
    let program = |_: &str| {
        let client = FakeClient::new().blocking();
        let _ticket = client.acquire("closed").wait().unwrap();
        client.close();

        let client = FakeClient::new().client();
        let runtime = runtime();
        let ticket = runtime.block_on(client.acquire("cancelled").into_future());
        let (wake, woken) = mpsc::channel();
        let waker = Waker::from(Arc::new(Sending(wake)));
        let mut closing = Box::pin(client.close());
        assert!(
            closing
                .as_mut()
                .poll(&mut Context::from_waker(&waker))
                .is_pending()
        );
        woken.recv_timeout(support::patience()).unwrap();
        drop((closing, ticket));
    };
    if !is_child(program) {
        let lines = run_child(NO_SERVER);
        assert_eq!(lines.len(), 2, "{lines:?}");
        for (line, key) in lines.iter().zip(["closed", "cancelled"]) {
            let start =
                format!("ticketing: the client was closed with 1 unreleased ticket ({key:?})");
            assert!(line.starts_with(&start), "{line}");
        }
    }
}

#[track_caller]
fn expect_one_loss(reason: &str) {
    let server = Server::start();
    let lines = run_child(&server.url);
    let end = format!("is lost ({reason}){DROPPED}");
    assert!(lines.len() == 1 && lines[0].ends_with(&end), "{lines:?}");
}

#[test]
fn the_reply_to_a_dropped_tickets_release_reveals_a_loss() {
    let program = |url: &str| {
        runtime().block_on(async {
            let client = Client::connect(crossing_relay(url)).await.unwrap();
            let ticket = client.acquire("k").await.unwrap();
            take_away(url, "k", ticket.token());
            assert!(!ticket.is_lost());
            drop(ticket);
            client.close().await;
        });
    };
    if !is_child(program) {
        expect_one_loss("not_held");
    }
}

#[test]
fn the_reply_reveals_a_loss_while_a_blocking_program_ends() {
    let program = |url: &str| {
        let client = blocking::Client::connect(crossing_relay(url)).unwrap();
        let ticket = client.acquire("k").wait().unwrap();
        take_away(url, "k", ticket.token());
        assert!(!ticket.is_lost());
    };
    if !is_child(program) {
        expect_one_loss("not_held");
    }
}

#[test]
fn the_reply_reveals_a_loss_while_the_runtime_shuts_down() {
    let program = |url: &str| {
        runtime().block_on(async {
            let client = Client::connect(url).await.unwrap();
            let ticket = client.acquire("k").await.unwrap();
            take_away(url, "k", ticket.token());
        });
    };
    if !is_child(program) {
        expect_one_loss("not_held");
    }
}

#[test]
fn a_close_does_not_hide_that_the_lease_had_ended() {
    let program = |url: &str| {
        runtime().block_on(async {
            let builder = Client::builder().url(url).release_on_close(true);
            let client = builder.connect().await.unwrap();
            let ticket = client.acquire("k").lease(units(30)).await.unwrap();
            std::thread::sleep(ticket.remaining() + Duration::from_millis(1));
            client.close().await;
        });
    };
    if !is_child(program) {
        expect_one_loss("closed");
    }
}

#[test]
fn a_subscriber_gets_the_loss_instead() {
    let program = |url: &str| {
        let lines = subscriber::Lines(|line| eprintln!("subscriber: {line}"));
        tracing::subscriber::set_global_default(lines).unwrap();
        drop_a_lost_ticket();
        runtime().block_on(async {
            let client = Client::connect(crossing_relay(url)).await.unwrap();
            let ticket = client.acquire("k").await.unwrap();
            take_away(url, "k", ticket.token());
            drop(ticket);
            client.close().await;
        });
    };
    if !is_child(program) {
        let server = Server::start();
        let lines = run_child(&server.url);
        assert_eq!(lines.len(), 3, "{lines:?}");
        assert_eq!(lines[0], format!("subscriber: {FAKE_LOSS}"));
        assert_eq!(lines[1], format!("subscriber: {FAKE_LOSS}{DROPPED}"));
        assert!(lines[2].starts_with("subscriber: ") && lines[2].contains("(not_held)"));
    }
}

#[test]
fn a_scoped_subscriber_gets_a_loss_that_another_thread_has_found() {
    let program = |url: &str| {
        let lines = subscriber::Lines(|line| eprintln!("subscriber: {line}"));
        let _scope = tracing::subscriber::set_default(lines);
        let client = blocking::Client::connect(url).unwrap();
        let ticket = client.acquire("k").wait().unwrap();
        take_away(url, "k", ticket.token());
        assert!(ticket.wait_lost(Duration::from_secs(30)).is_some());
    };
    if !is_child(program) {
        let server = Server::start();
        let lines = run_child(&server.url);
        let is_reported =
            |line: &String| line.starts_with("subscriber: ") && line.ends_with(DROPPED);
        assert!(lines.len() == 1 && is_reported(&lines[0]), "{lines:?}");
    }
}

#[test]
fn a_logger_of_the_log_crate_gets_the_loss_unless_it_hides_warnings() {
    struct Logger;
    impl log::Log for Logger {
        fn enabled(&self, _: &log::Metadata<'_>) -> bool {
            true
        }
        fn log(&self, record: &log::Record<'_>) {
            eprintln!("logger: {}", record.args());
        }
        fn flush(&self) {}
    }
    let program = |_: &str| {
        log::set_logger(&Logger).unwrap();
        for level in [log::LevelFilter::Warn, log::LevelFilter::Error] {
            log::set_max_level(level);
            drop_a_lost_ticket();
        }
    };
    if !is_child(program) {
        let expected = [
            format!("logger: {FAKE_LOSS}"),
            format!("logger: {FAKE_LOSS}{DROPPED}"),
            format!("ticketing: {FAKE_LOSS}{DROPPED}"),
        ];
        assert_eq!(run_child(NO_SERVER), expected);
    }
}

#[test]
fn a_standard_error_that_is_closed_or_full_does_no_harm() {
    // The lines are more than a pipe holds.
    if is_child(|_| (0..2000).for_each(|_| drop_a_lost_ticket())) {
        return;
    }
    for is_closed in [true, false] {
        let mut command = child(NO_SERVER);
        let mut program = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let _unread = program.stderr.take().filter(|_| !is_closed);
        let _watchdog = Watchdog::start();
        stderr_lines(program.wait_with_output().unwrap());
    }
}

/// REQ-URL-PREFIXVARIABLE
#[test]
fn a_key_prefix_variable_needs_a_prefix_and_is_reported_if_it_differs() {
    let program = |url: &str| {
        let builder = Client::builder().url(url).key_prefix("a/");
        builder.connect_lazy_blocking().unwrap().close();
        let is_set = !std::env::var("TICKETING_KEY_PREFIX").unwrap().is_empty();
        let unprefixed = Client::builder().url(url).connect_lazy_blocking();
        assert_eq!(unprefixed.is_err(), is_set);
    };
    if is_child(program) {
        return;
    }
    let lines = |variable| {
        let mut command = child(NO_SERVER);
        stderr_lines(
            command
                .env("TICKETING_KEY_PREFIX", variable)
                .output()
                .unwrap(),
        )
    };
    assert!(lines("").is_empty() && lines("a/").is_empty());
    assert_eq!(
        lines("a/ "),
        [
            "ticketing: TICKETING_KEY_PREFIX is \"a/ \", but this client's key prefix is \"a/\"; \
          the client doesn't read that variable, so pass its value as key_prefix"
        ]
    );
}
