//! Reads the files that settings name, which may change or vanish while the client runs.

use crate::errors::{Error, Result};
use crate::options::variable;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

/// A file and its content.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct File {
    /// What the file is for, such as "the CA file".
    what: &'static str,
    path: PathBuf,
    /// A pipe or a device can be read only once.
    is_regular: bool,
    bytes_max: usize,
    pub(crate) content: Vec<u8>,
}

impl File {
    pub(crate) fn read(what: &'static str, path: &Path, bytes_max: usize) -> Result<Self> {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.into()); // The program may change its directory.
        let mut file = Self {
            what,
            is_regular: path.is_file(),
            path,
            bytes_max,
            content: Vec::new(),
        };
        file.content = file.load()?;
        Ok(file)
    }

    fn read_again(&mut self) -> Result<()> {
        if !self.is_regular {
            return Ok(());
        }
        if self.path.metadata().is_ok_and(|now| !now.is_file()) {
            return Err(Error::invalid(format!(
                "{self} is no longer a regular file"
            )));
            // Opening a pipe may block.
        }
        self.content = self.load()?;
        Ok(())
    }

    fn load(&self) -> Result<Vec<u8>> {
        let mut content = Vec::new();
        match std::fs::File::open(&self.path).and_then(|file| {
            file.take(self.bytes_max as u64 + 1)
                .read_to_end(&mut content)
        }) {
            Ok(size) if size <= self.bytes_max => Ok(content),
            Ok(_) => Err(Error::invalid(format!(
                "{self} is larger than {} MiB",
                self.bytes_max >> 20
            ))),
            Err(error) => {
                let hint =
                    unexpanded_hint(&self.path).filter(|_| error.kind() == ErrorKind::NotFound);
                Err(Error::invalid(format!(
                    "{self} can't be read: {error}{}",
                    hint.unwrap_or_default()
                ))
                .because(error))
            }
        }
    }
}

/// Returns advice for a missing file, if its path has `~` or `$HOME`.
fn unexpanded_hint(path: &Path) -> Option<String> {
    let mut parts = path.iter();
    let word = parts.find_map(|part| {
        part.to_str()
            .filter(|part| ["~", "$HOME", "${HOME}"].contains(part))
    })?;
    let full = PathBuf::from(variable("HOME").unwrap_or_else(|| "/home/USER".into()))
        .join(parts.as_path());
    Some(format!(
        "; nothing expanded {word}, so write the full path, such as {}",
        full.display()
    ))
}

impl std::fmt::Display for File {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.what, self.path.display())
    }
}

type Parser<T> = Box<dyn Fn(&[File]) -> Result<T> + Send>;

/// The value that was made from the last usable content of some files.
pub(crate) struct LastGood<T> {
    files: Vec<File>,
    parse: Parser<T>,
    value: T,
    warned: bool,
}

impl<T: Clone> LastGood<T> {
    pub(crate) fn new(
        files: Vec<File>,
        parse: impl Fn(&[File]) -> Result<T> + Send + 'static,
    ) -> Result<Self> {
        Ok(Self {
            value: parse(&files)?,
            files,
            parse: Box::new(parse),
            warned: false,
        })
    }

    pub(crate) fn value(&self) -> T {
        self.value.clone()
    }

    /// Reads the files again. Also returns a warning if they have just become unusable, in
    /// which `what` names the value.
    pub(crate) fn refresh(&mut self, what: &str) -> (T, Option<String>) {
        let mut files = self.files.clone();
        let mut faults: Vec<Error> = files
            .iter_mut()
            .filter_map(|file| file.read_again().err())
            .collect();
        // A key that can no longer be read must not keep the client from using a renewed CA file.
        if files != self.files {
            match (self.parse)(&files) {
                Ok(value) => (self.value, self.files) = (value, files),
                Err(error) => faults.push(error),
            }
        }
        let warned = std::mem::replace(&mut self.warned, !faults.is_empty());
        let warning = faults.first().filter(|_| !warned);
        (
            self.value(),
            warning.map(|fault| format!("{fault}; the client keeps the {what} that it read last")),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(files: &[File]) -> Result<String> {
        String::from_utf8(files.iter().flat_map(|file| file.content.clone()).collect())
            .map_err(|_| Error::invalid("rubbish"))
    }

    /// REQ-URL-SECRETAGAIN REQ-TLS-REREAD
    #[test]
    fn unusable_files_cause_one_warning_until_they_are_usable_again() -> Result<()> {
        let paths = ["a", "b"].map(|name| {
            std::env::temp_dir().join(format!("ticketing-{}{name}", std::process::id()))
        });
        let write =
            |at: usize, content: &[u8]| std::fs::write(&paths[at], content).expect("a file");
        write(0, b"a");
        write(1, b"b");
        let mut files = LastGood::new(
            vec![
                File::read("a", &paths[0], 1)?,
                File::read("b", &paths[1], 1)?,
            ],
            joined,
        )?;
        let mut expect = |content: &str, fault: Option<&str>| {
            let (value, warning) = files.refresh("text");
            assert_eq!(
                (&*value, warning.is_some()),
                (content, fault.is_some()),
                "{warning:?}"
            );
            assert!(
                warning
                    .unwrap_or_default()
                    .contains(fault.unwrap_or_default())
            );
        };
        write(0, b"\xff");
        expect("ab", Some("rubbish"));
        expect("ab", None);
        write(0, b"c");
        expect("cb", None);
        std::fs::remove_file(&paths[1]).expect("its end");
        expect("cb", Some("can't be read"));
        write(0, b"d");
        expect("db", None);
        std::fs::remove_file(&paths[0]).expect("its end");
        expect("db", None);
        Ok(())
    }

    /// REQ-URL-SECRETAGAIN
    #[cfg(target_os = "linux")]
    #[test]
    fn a_pipe_is_read_only_once() -> Result<()> {
        use std::os::fd::AsRawFd;
        use std::process::{Command, Stdio};
        let mut echo = Command::new("echo")
            .arg("once")
            .stdout(Stdio::piped())
            .spawn()
            .expect("echo");
        let path = format!(
            "/dev/fd/{}",
            echo.stdout.as_ref().expect("a pipe").as_raw_fd()
        );
        let files = File::read("a pipe", path.as_ref(), 5);
        echo.wait().expect("its end");
        assert_eq!(
            LastGood::new(vec![files?], joined)?.refresh("text"),
            ("once\n".into(), None)
        );
        Ok(())
    }
}
