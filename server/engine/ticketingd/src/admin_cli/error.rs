//! Why a command fails.

/// The exit codes. Those up to 5 mean the same as for a server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Exit {
    Bug = 1,
    Usage = 2,
    NoAnswer = 3,
    Directory = 4,
    Disk = 5,
    Refused = 6,
}

impl Exit {
    pub fn because(self, text: impl Into<String>) -> Error {
        Error {
            exit: self,
            text: text.into(),
        }
    }
}

#[derive(Debug)]
pub struct Error {
    pub exit: Exit,
    /// What went wrong, and how to fix it.
    pub text: String,
}
