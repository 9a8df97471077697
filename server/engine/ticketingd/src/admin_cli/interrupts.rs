//! Ends the command at Ctrl-C or SIGTERM, but not while it has files to hand over or delete.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, LazyLock};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

static ENDS_AT_ONCE: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(true.into()));
/// The signal that has arrived, or 0.
static PENDING: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// Install the handlers. Without them, the first process of a container would ignore these signals.
pub fn catch() {
    for signal in [SIGINT, SIGTERM] {
        _ = flag::register_usize(signal, PENDING.clone(), signal as usize);
        _ = flag::register_conditional_shutdown(signal, 128 + signal, ENDS_AT_ONCE.clone());
    }
}

/// Run a command's last step to its end, and only then exit if a signal has arrived.
pub fn defer<T>(step: impl FnOnce() -> T) -> T {
    // A lost terminal is ignored from here on, because the command may run under `nohup`.
    #[cfg(unix)]
    let _ = flag::register(signal_hook::consts::SIGHUP, Arc::default());
    ENDS_AT_ONCE.store(false, SeqCst);
    let result = step();
    ENDS_AT_ONCE.store(true, SeqCst);
    match PENDING.load(SeqCst) {
        0 => result,
        signal => std::process::exit(128 + signal as i32),
    }
}

/// Return whether the command will exit at the end of `defer`.
pub fn is_pending() -> bool {
    PENDING.load(SeqCst) != 0
}
