//! Test helpers that run a real server in a separate process and query it.

#![allow(dead_code)] // Each test binary uses only part of this module.

pub mod stalled;
pub mod watchdog;

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use watchdog::Watchdog;

/// Returns a multiple of the unit of all real time in the tests. TEST_TIME_SCALE stretches it.
pub fn units(count: u32) -> Duration {
    let scale =
        std::env::var("TEST_TIME_SCALE").map_or(1.0, |scale| scale.parse().expect("a number"));
    Duration::from_millis(100).mul_f64(scale) * count
}

/// How long tests wait for an expected result. The limit is generous to allow for a busy machine.
pub fn patience() -> Duration {
    units(600)
}

const LAUNCHER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../test-server.sh");

static NUMBER: AtomicU32 = AtomicU32::new(0);

/// A temporary directory that is deleted on drop.
pub struct Folder(pub PathBuf);

impl Folder {
    pub fn new() -> Self {
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        // TMPDIR may be too long for the path of a Unix socket.
        let path = PathBuf::from(format!(
            "/tmp/ticketing-rust-{}-{number}",
            std::process::id()
        ));
        std::fs::create_dir_all(&path).expect("a folder");
        Self(path)
    }

    pub fn file(&self, name: &str) -> String {
        self.0
            .join(name)
            .to_str()
            .expect("a path in UTF-8")
            .to_owned()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0); // Leftover temporary files are harmless.
    }
}

pub struct Server {
    child: Arc<Mutex<Child>>,
    _watchdog: Watchdog,
    folder: Folder,
    ready: HashMap<String, String>,
    pub url: String,
}

impl Server {
    pub fn start() -> Self {
        Self::with(&["--listen", "127.0.0.1:0"], &[])
    }

    /// Starts a server. Fails the test if the server program is not available.
    pub fn with(arguments: &[&str], environment: &[(&str, &str)]) -> Self {
        let folder = Folder::new();
        let (ready_file, output) = (folder.file("ready"), folder.file("output"));
        let log = std::fs::File::create(&output).expect("a file");
        let child = Command::new(LAUNCHER)
            .args(arguments)
            .args(["--ready-file", &ready_file])
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a file"))
            .stderr(log)
            .spawn()
            .expect(LAUNCHER);
        let child = watchdog::kill_after_a_hang(child);
        let deadline = Instant::now() + patience();
        let ready = loop {
            let text = std::fs::read_to_string(&ready_file).unwrap_or_default();
            if text.contains("pid=") {
                break text
                    .lines()
                    .filter_map(|line| line.split_once('='))
                    .map(own)
                    .collect::<HashMap<_, _>>();
            }
            let ended = child.lock().unwrap().try_wait().expect("its state");
            if ended.is_some() || Instant::now() > deadline {
                let _ = child.lock().unwrap().kill(); // It may be gone already.
                panic!(
                    "the server did not start:\n{}",
                    std::fs::read_to_string(&output).unwrap_or_default()
                );
            }
            std::thread::sleep(Duration::from_millis(20));
        };
        let url = ready["url"].clone();
        Self {
            child,
            _watchdog: Watchdog::start(),
            folder,
            ready,
            url,
        }
    }

    /// Kills the server and restarts it on the same port.
    pub fn start_again(&mut self) {
        self.start_again_with(&[]);
    }

    pub fn start_again_with(&mut self, arguments: &[&str]) {
        self.kill();
        // With a fixed port, the status page would get its default port, which tests can't share.
        let listen = [
            "--listen",
            &self.ready["listen"],
            "--http-listen",
            "127.0.0.1:0",
        ];
        let mut again = Self::with(&[&listen, arguments].concat(), &[]);
        std::mem::swap(self, &mut again);
    }

    pub fn kill(&mut self) {
        let mut child = self.child.lock().unwrap();
        child.kill().expect("its end");
        child.wait().expect("its end");
    }

    fn metric(&self, page: &str, name: &str) -> f64 {
        page.lines()
            .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
            .unwrap_or(0.0)
    }

    fn metrics(&self) -> String {
        let http = &self.ready["http-listen"];
        let address = http.as_str();
        let mut stream =
            TcpStream::connect(address).unwrap_or_else(|error| panic!("{http}: {error}"));
        let request =
            format!("GET /metrics HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("a request");
        let mut page = String::new();
        stream.read_to_string(&mut page).expect("an answer");
        assert!(page.contains("ticketing_tickets"), "{page}");
        page
    }

    /// Waits until the server has closed all its clients' connections.
    pub fn expect_no_connections(&self) {
        let deadline = Instant::now() + patience();
        let is_open =
            |line: &str| line.starts_with("ticketing_connections{") && !line.ends_with(" 0");
        while self.metrics().lines().any(is_open) {
            assert!(Instant::now() < deadline, "a connection is still open");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Returns the number of tickets and waiters on the server.
    pub fn counts(&self) -> (f64, f64) {
        let page = self.metrics();
        let states = ["attached", "held_back", "detached"];
        let waiters = states
            .map(|state| self.metric(&page, &format!("ticketing_waiters{{state=\"{state}\"}}")));
        (
            self.metric(&page, "ticketing_tickets "),
            waiters.iter().sum(),
        )
    }

    /// Waits until the server has no tickets or waiters left.
    pub fn expect_empty(&self) {
        self.expect_counts(0.0, 0.0);
    }

    pub fn expect_counts(&self, tickets: f64, waiters: f64) {
        let deadline = Instant::now() + patience();
        while self.counts() != (tickets, waiters) {
            assert!(
                Instant::now() < deadline,
                "tickets and waiters: {:?}",
                self.counts()
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

fn own((name, value): (&str, &str)) -> (String, String) {
    (name.to_owned(), value.to_owned())
}

impl Drop for Server {
    fn drop(&mut self) {
        let mut child = self.child.lock().unwrap();
        let _ = child.kill(); // It may be gone already.
        let _ = child.wait();
        let _ = &self.folder;
    }
}

/// Returns the number of threads and sockets in this process.
pub fn counts() -> (usize, usize) {
    let entries = |path: &str| std::fs::read_dir(path).into_iter().flatten().flatten();
    let is_socket = |entry: &std::fs::DirEntry| {
        std::fs::read_link(entry.path()).is_ok_and(|to| to.to_string_lossy().starts_with("socket:"))
    };
    (
        entries("/proc/self/task").count(),
        entries("/proc/self/fd").filter(is_socket).count(),
    )
}

/// Call this before a test sets a subscriber for its own thread.
///
/// While only one subscriber exists, `tracing` disables a log statement for all threads if a thread
/// without that subscriber reaches it first. A second subscriber prevents that.
pub fn prepare_scoped_logging() {
    static SECOND: std::sync::OnceLock<tracing::Dispatch> = std::sync::OnceLock::new();
    SECOND.get_or_init(|| tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new()));
}
