//! The two things that may block, each in a thread of its own: writing the log, and reading files
//! that have changed.

use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{channel, sync_channel, Receiver, RecvTimeoutError, Sender};
use std::sync::Arc;
use std::time::Duration;

use crate::settings::access::Access;
use crate::settings::tls::{Pems, Tls, TlsFiles};

const QUEUED_LINES_MAX: usize = 4096;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Start the thread that writes to standard error. Return a function that queues a line or drops it,
/// and one that waits for the queued lines after the first function has been dropped.
pub fn start_log() -> (impl FnMut(String), impl FnOnce()) {
    let (lines, queued) = sync_channel::<String>(QUEUED_LINES_MAX);
    let (finished, has_finished) = channel();
    let dropped = Arc::new(AtomicU64::new(0));
    let counter = dropped.clone();
    std::thread::spawn(move || {
        let mut reported = 0;
        for mut line in queued {
            if dropped.load(Relaxed) != reported {
                reported = dropped.load(Relaxed);
                line += &format!("log lines dropped so far: {reported}\n");
            }
            if std::io::stderr().write_all(line.as_bytes()).is_err() {
                dropped.fetch_add(1, Relaxed);
            }
        }
        _ = finished.send(());
    });
    let write = move |line| {
        if lines.try_send(line).is_err() {
            counter.fetch_add(1, Relaxed);
        }
    };
    (write, move || _ = has_finished.recv_timeout(FLUSH_TIMEOUT))
}

pub enum Update {
    Access(Result<Access, String>),
    Tls(Result<Tls, String>),
    /// A reload that was asked for is complete.
    Done,
}

/// What a file contained when it was last used, and when it was last looked at.
struct Watched<T> {
    used: Result<T, String>,
    seen: Option<Result<T, String>>,
}

impl<T: PartialEq> Watched<T> {
    fn new(used: T) -> Self {
        Watched { used: Ok(used), seen: None }
    }

    /// Return the contents if they should be used. A change counts only when it has been seen twice,
    /// because a file that is still being written may end with half a line, which is a valid secret.
    fn look(&mut self, found: Result<T, String>, is_asked: bool) -> Option<&Result<T, String>> {
        if is_asked || (self.seen.as_ref() == Some(&found) && found != self.used) {
            (self.used, self.seen) = (found, None);
            return Some(&self.used);
        }
        self.seen = Some(found);
        None
    }
}

/// Start the thread that watches the files, given with the contents that are in use. A message to
/// the returned sender reloads them at once. `wake` is called after each update.
pub fn start_watching(
    access: Access,
    tls: Option<(TlsFiles, Pems)>,
    wake: impl Fn() + Send + 'static,
) -> (Sender<()>, Receiver<Update>) {
    let ((ask, asked), (updates, updated)) = (channel(), channel());
    // A pipe, such as the shell's `<(command)`, can be read only once.
    let is_file = [&access.secret_file, &access.access_file].map(|path| path.as_ref().is_some_and(|it| it.is_file()));
    let mut secrets = is_file.contains(&true).then(|| Watched::new(access.clone()));
    let mut tls =
        tls.filter(|(it, _)| it.paths().all(|path| path.is_file())).map(|(it, used)| (it, Watched::new(used)));
    let send = move |update| {
        _ = updates.send(update);
        wake();
    };
    std::thread::spawn(move || loop {
        let is_asked = match asked.recv_timeout(POLL_INTERVAL) {
            Err(RecvTimeoutError::Disconnected) => return,
            result => result.is_ok(),
        };
        if let Some(found) = secrets.as_mut().and_then(|watched| watched.look(access.reloaded(is_file), is_asked)) {
            send(Update::Access(found.clone()));
        }
        if let Some((files, watched)) = &mut tls {
            if let Some(found) = watched.look(files.read(), is_asked) {
                send(Update::Tls(found.as_ref().map_err(String::clone).and_then(|pems| files.load(pems))));
            }
        }
        if is_asked {
            send(Update::Done);
        }
    });
    (ask, updated)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_file_that_is_still_being_written_is_not_used() {
        let mut watched = super::Watched::new("old");
        let looks = ["old", "old", "ne", "new", "new", "new"];
        let used = looks.map(|found| watched.look(Ok(found), false).is_some());
        assert_eq!(used, [false, false, false, false, true, false]);
    }
}
