//! Notes the signals that ask the server to stop or to reload its files.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{RecvTimeoutError::Timeout, channel};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};

use super::threads;

/// How long a server that is told to stop may still take to start.
const START_AFTER_SIGNAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

static RELOAD: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Catch SIGHUP, which ends the process until this is called.
pub fn catch_reload() {
    // Only a signal that can't be caught is refused.
    #[cfg(unix)]
    let _ = signal_hook::flag::register(signal_hook::consts::SIGHUP, RELOAD.clone());
}

#[derive(Default)]
pub struct Signals {
    stop: Arc<AtomicBool>,
}

impl Signals {
    /// Catch the signals to stop, and call `start`. If it hangs although the server is told to
    /// stop, end the process, because the look-up of an address to listen on can't be cancelled.
    pub fn catch_during<T>(start: impl FnOnce() -> T) -> io::Result<(Signals, T)> {
        let signals = Signals::default();
        for signal in [SIGTERM, SIGINT] {
            // A second signal ends the process at once.
            signal_hook::flag::register_conditional_default(signal, signals.stop.clone())?;
            signal_hook::flag::register(signal, signals.stop.clone())?;
        }
        let (is_starting, started) = channel::<()>();
        let stop = signals.stop.clone();
        let watchdog = threads::start("start", move || {
            while !stop.load(SeqCst) && started.recv_timeout(POLL_INTERVAL) == Err(Timeout) {}
            if started.recv_timeout(START_AFTER_SIGNAL) == Err(Timeout) {
                threads::end_log(
                    "ticketingd: stopped before it could listen; DNS or the disk may be slow\n"
                        .into(),
                );
                std::process::exit(0);
            }
        })?;
        let result = start();
        drop(is_starting);
        _ = watchdog.join();
        Ok((signals, result))
    }

    pub fn is_stop_asked(&self) -> bool {
        self.stop.load(SeqCst)
    }

    /// Return whether a reload was asked for since the last call.
    pub fn take_reload(&self) -> bool {
        RELOAD.swap(false, SeqCst)
    }
}
