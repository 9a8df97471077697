//! Why the command fails. The class of a failure is its exit code, by which a supervisor decides
//! whether to restart.

use std::{fmt, io};

use ticketing_node::explain;

pub const EXIT_DATA_DIR: u8 = 4;
pub const EXIT_DISK: u8 = 5;
/// `ENFILE` and `EMFILE`, on which Linux, macOS and the BSDs agree.
const OUT_OF_DESCRIPTORS: [i32; 2] = [23, 24];

/// A class, and a sentence for the operator. A `String` doesn't convert to a failure, so each
/// caller must choose.
#[derive(Debug, PartialEq)]
pub enum Failure {
    Other(String),
    /// systemd doesn't restart the server after this.
    Settings(String),
    Bind(String),
    DataDir(String),
    Disk(String),
    Shortage(String),
    /// The log already has the reason for this exit code.
    Logged(u8),
}

impl Failure {
    /// Return a failure of this class, unless its cause is a shortage, after which a restart may
    /// succeed.
    pub fn caused_by(cause: &io::Error, class: fn(String) -> Self, text: String) -> Self {
        match cause.get_ref() {
            Some(inner) if inner.is::<NoThread>() => Failure::Shortage(inner.to_string()),
            _ if lacks_descriptors(cause) => Failure::few_descriptors(&text),
            _ => class(text),
        }
    }

    pub fn few_descriptors(text: &str) -> Self {
        Failure::Shortage(format!(
            "there are too few file descriptors to start: {text}"
        ))
    }

    /// Return the exit code, and the text to show.
    pub fn into_exit(self) -> (u8, String) {
        match self {
            Failure::Other(text) => (1, text),
            Failure::Settings(text) => (2, text),
            Failure::Bind(text) => (3, text),
            Failure::DataDir(text) => (EXIT_DATA_DIR, text),
            Failure::Disk(text) => (EXIT_DISK, text),
            Failure::Shortage(text) => (6, text),
            Failure::Logged(code) => (code, String::new()),
        }
    }
}

impl From<lexopt::Error> for Failure {
    fn from(error: lexopt::Error) -> Self {
        Failure::Settings(format!("{error}\n  try: ticketingd --help"))
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Failure::caused_by(
            &error,
            Failure::Other,
            format!("the operating system reports an error: {error}"),
        )
    }
}

pub fn lacks_descriptors(error: &io::Error) -> bool {
    error
        .raw_os_error()
        .is_some_and(|number| OUT_OF_DESCRIPTORS.contains(&number))
}

/// The system has refused a thread. This travels inside an `io::Error`, because `EAGAIN` has other
/// meanings too.
#[derive(Debug)]
pub struct NoThread(pub io::Error);

impl std::error::Error for NoThread {}

impl fmt::Display for NoThread {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        let advice = "raise TasksMax (ulimit -u), or the container's limit on processes";
        write!(
            out,
            "no thread can be started: {}; {advice}",
            explain(&self.0)
        )
    }
}
