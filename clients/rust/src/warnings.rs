//! Warnings that a program must see even if it has set up no logging.

use std::cell::Cell;
use std::fmt;
use tracing::Dispatch;
use tracing::subscriber::NoSubscriber;

/// Returns whether this thread has a `tracing` subscriber, whatever that subscriber filters.
pub(crate) fn has_subscriber() -> bool {
    !tracing::dispatcher::get_default(Dispatch::is::<NoSubscriber>)
}

/// Logs a warning, or writes it to standard error if the program has no subscriber.
///
/// Without a subscriber, tracing's `log` feature passes the warning to the `log` crate. Any crate in
/// the build may enable that feature, and `tracing` doesn't say whether a logger took the warning.
/// But a logger that takes it also formats it.
pub(crate) fn warn_visibly(text: &str) {
    let warning = Warning {
        text,
        was_formatted: Cell::new(false),
    };
    tracing::warn!(target: "ticketing", "{warning}");
    if !warning.was_formatted.get() && !has_subscriber() {
        write_to_stderr(text);
    }
}

struct Warning<'a> {
    text: &'a str,
    was_formatted: Cell<bool>,
}

impl fmt::Display for Warning<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.was_formatted.set(true);
        f.write_str(self.text)
    }
}

/// Writes a line to standard error. A failure is ignored, because there is nowhere to report it.
pub(crate) fn write_to_stderr(text: &str) {
    let line = format!("ticketing: {text}\n");
    // This bypasses the lock of `Stderr`, which a blocked thread may hold.
    #[cfg(unix)]
    if accepts_a_line(std::io::stderr()) {
        let _ = rustix::io::write(std::io::stderr(), line.as_bytes());
    }
    #[cfg(not(unix))]
    let _ = std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes());
}

/// Returns false if a write would block or raise SIGPIPE. Rust programs ignore that signal by
/// default, but some restore it, and a library's host may be written in another language.
#[cfg(unix)]
fn accepts_a_line(stream: impl std::os::fd::AsFd) -> bool {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    let mut polled = [PollFd::new(&stream, PollFlags::OUT)];
    // Any event will do, because macOS reports NVAL for some terminals.
    poll(&mut polled, Some(&Timespec::default())) == Ok(1)
        && !polled[0]
            .revents()
            .intersects(PollFlags::ERR | PollFlags::HUP)
}

#[cfg(all(test, unix))]
mod tests {
    use super::accepts_a_line;
    use std::os::unix::net::UnixStream;
    use std::process::{Command, Stdio};

    #[test]
    fn a_stream_without_a_reader_accepts_no_line() {
        let (socket, reader) = UnixStream::pair().expect("a pair of sockets");
        assert!(accepts_a_line(&socket));
        reader.shutdown(std::net::Shutdown::Both).expect("its end");
        assert!(!accepts_a_line(&socket));

        let mut reader = Command::new("cat")
            .stdin(Stdio::piped())
            .spawn()
            .expect("cat");
        let pipe = reader.stdin.take().expect("a pipe");
        assert!(accepts_a_line(&pipe));
        reader.kill().and_then(|()| reader.wait()).expect("its end");
        assert!(!accepts_a_line(&pipe));
    }
}
