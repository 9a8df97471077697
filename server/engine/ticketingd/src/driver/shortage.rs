//! Recognises that the system is short of threads or file descriptors.

use std::io;

use ticketing_node::explain;

/// `ENFILE` and `EMFILE`, on which Linux, macOS and the BSDs agree.
const OUT_OF_DESCRIPTORS: [i32; 2] = [23, 24];
const NO_THREAD: &str = "no thread can be started";

/// Return the error for a thread that the system has refused.
pub fn of_threads(error: &io::Error) -> io::Error {
    let advice = "raise TasksMax (ulimit -u), or the container's limit on processes";
    io::Error::other(format!("{NO_THREAD}: {}; {advice}", explain(error)))
}

/// If a shortage is the cause of a failed start, return a message that says so. The settings, the listeners and
/// the data directory each report their failures as text, which ends with the system's reason.
pub fn in_failure(text: &str) -> Option<String> {
    if let Some(at) = text.find(NO_THREAD) {
        return Some(text[at..].into());
    }
    let is_named = |&number: &i32| {
        let reason = explain(&io::Error::from_raw_os_error(number));
        reason.split(';').next().is_some_and(|reason| text.contains(reason))
    };
    OUT_OF_DESCRIPTORS.iter().any(is_named).then(|| format!("there are too few file descriptors to start: {text}"))
}
