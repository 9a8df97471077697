//! Ends the test program if a test hangs, because `cargo test` has no time limit.

use std::io::Write;
use std::process::Child;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, Weak};

static CHILDREN: Mutex<Vec<Weak<Mutex<Child>>>> = Mutex::new(Vec::new());

/// Bounds every wait of the current test until it is dropped. Each `Server` has one.
pub struct Watchdog(Sender<()>);

impl Watchdog {
    pub fn start() -> Self {
        let test = std::thread::current().name().unwrap_or("a test").to_owned();
        let limit = 5 * super::patience();
        let (alive, dropped) = channel();
        std::thread::spawn(move || {
            if dropped.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
                // The test runner would capture the output of `eprintln!`, and lose it at the exit.
                let _ = writeln!(std::io::stderr(), "{test} has not ended after {limit:?}");
                exit();
            }
        });
        Self(alive)
    }
}

/// Registers a process that must not outlive the test program. An exit runs no destructors.
pub fn kill_after_a_hang(child: Child) -> Arc<Mutex<Child>> {
    let child = Arc::new(Mutex::new(child));
    CHILDREN.lock().unwrap().push(Arc::downgrade(&child));
    child
}

fn exit() -> ! {
    for child in CHILDREN.lock().unwrap().iter().filter_map(Weak::upgrade) {
        let _ = child.lock().unwrap().kill(); // It may be gone already.
    }
    std::process::exit(1)
}
