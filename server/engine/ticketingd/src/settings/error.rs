//! Why a setting, or a file that it names, is refused.

use std::path::Path;
use std::{fmt, io};

use super::permissions::unreadable;
use crate::failure::{Failure, lacks_descriptors};

pub type Checked<T> = Result<T, SettingsError>;

#[derive(Clone, Debug, PartialEq)]
pub struct SettingsError {
    text: String,
    cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    Wrong,
    Unreadable,
    /// A file can't be opened for now, which says nothing about the settings.
    FewDescriptors,
}

/// Return the error for a wrong value. The arguments are those of `format!`.
macro_rules! wrong {
    ($($text:tt)+) => { $crate::settings::error::SettingsError::from(format!($($text)+)) };
}
pub(crate) use wrong;

impl SettingsError {
    /// Return the error for a file that can't be read. Its text follows the file's name.
    pub fn unreadable(path: &Path, error: &io::Error) -> Self {
        let cause = if lacks_descriptors(error) {
            Cause::FewDescriptors
        } else {
            Cause::Unreadable
        };
        SettingsError {
            text: unreadable(path, error),
            cause,
        }
    }

    /// Put lines that may explain the error before it.
    pub fn after(self, mut lines: Vec<String>) -> Self {
        lines.push(self.text);
        SettingsError {
            text: lines.join("\n"),
            cause: self.cause,
        }
    }

    /// Name the setting and its file. If the file could be read, `describe` words what is wrong
    /// with it.
    pub fn in_file(self, called: &str, path: &Path, describe: impl FnOnce(&str) -> String) -> Self {
        match self.cause {
            Cause::Wrong => describe(&self.text).into(),
            cause => SettingsError {
                text: format!("{called}: {path:?} {self}"),
                cause,
            },
        }
    }
}

impl From<String> for SettingsError {
    fn from(text: String) -> Self {
        SettingsError {
            text,
            cause: Cause::Wrong,
        }
    }
}

impl fmt::Display for SettingsError {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        out.write_str(&self.text)
    }
}

impl From<SettingsError> for Failure {
    fn from(error: SettingsError) -> Self {
        match error.cause {
            Cause::FewDescriptors => Failure::few_descriptors(&error.text),
            Cause::Wrong | Cause::Unreadable => Failure::Settings(error.text),
        }
    }
}

#[test]
fn only_the_cause_makes_a_shortage() {
    let exit_code = |path: &str, number| {
        let error = SettingsError::unreadable(path.as_ref(), &io::Error::from_raw_os_error(number));
        Failure::from(error.in_file("--secret-file", path.as_ref(), str::to_owned))
            .into_exit()
            .0
    };
    assert_eq!(
        [
            exit_code("secrets", 24),
            exit_code("Too many open files", 2)
        ],
        [6, 2]
    );
}
