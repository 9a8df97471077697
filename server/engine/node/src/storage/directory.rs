//! The file system interface through which the storage layer accesses its directory.

use std::io;

use crate::formats_gen::TEMPORARY_SUFFIX;

/// The advice for a directory that is beyond repair.
pub const START_EMPTY: &str = "\
    If the other nodes have a leader, move this directory away and start with an empty one, on \
    this node only; it then copies their state. The admin command `set-aside` does that, even on \
    a mount point. Never empty a majority of the nodes, or a server without a cluster, because \
    held keys would be granted again: use the admin command `recover` on an intact node, or \
    `restore`";
/// The advice for a directory that a newer release has written.
pub const KEEP_NEWER: &str = "\
    Start the newer release again, and keep this directory, because an empty server would \
    grant held keys again. To go back, restore a backup from before the upgrade";

/// The reason why a directory can't be opened.
#[derive(Debug)]
pub enum OpenError {
    /// The text says why, and what to do about it.
    Unusable(String),
    /// The directory itself can't be created or opened.
    Inaccessible(io::Error),
    Io(io::Error),
}

impl From<io::Error> for OpenError {
    fn from(error: io::Error) -> Self {
        OpenError::Io(error)
    }
}

impl OpenError {
    /// Return the error for a directory that has lost something. `problem` is a sentence without
    /// its end.
    pub fn lost(problem: String) -> Self {
        OpenError::Unusable(format!("{problem}. {}", rejoin()))
    }
}

/// Return the advice for a node that has lost data.
pub fn rejoin() -> String {
    format!(
        "The node may have lost something that it promised, so it can't continue with this \
         directory. {START_EMPTY}"
    )
}

/// A flat directory of files. After a power failure, any bytes changed since the last `sync` may be
/// intact, lost or damaged, and any change of names since the last `sync_directory` may be undone.
/// [`crate::storage`] lists what the disk must do in return.
pub trait Directory: Send + Sync {
    /// The name to show in messages.
    fn label(&self) -> &str;
    /// Return the names of all files, sorted.
    fn list(&self) -> io::Result<Vec<String>>;
    fn size(&self, name: &str) -> io::Result<usize>;
    /// Fill `buffer` from this offset on. It is an error if the file is too short.
    fn read_at(&self, name: &str, offset: usize, buffer: &mut [u8]) -> io::Result<()>;
    /// Create a zero-filled, non-sparse file, replacing any existing one.
    fn create(&self, name: &str, size: usize) -> io::Result<()>;
    fn write_at(&self, name: &str, offset: usize, data: &[u8]) -> io::Result<()>;
    /// Make a file's contents and size durable, but not its name.
    fn sync(&self, name: &str) -> io::Result<()>;
    /// An existing file named `to` is replaced atomically.
    fn rename(&self, name: &str, to: &str) -> io::Result<()>;
    fn unlink(&self, name: &str) -> io::Result<()>;
    /// Make all creations, renames and deletions durable.
    fn sync_directory(&self) -> io::Result<()>;
}

impl dyn Directory + '_ {
    pub fn has(&self, name: &str) -> io::Result<bool> {
        Ok(self.list()?.iter().any(|other| other == name))
    }

    /// Return a file's contents. This is not for segments, which are read in pieces.
    pub fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.read_part(name, 0, self.size(name)?)
    }

    pub fn read_part(&self, name: &str, offset: usize, length: usize) -> io::Result<Vec<u8>> {
        let mut data = vec![0; length];
        self.read_at(name, offset, &mut data)?;
        Ok(data)
    }

    /// Write a file atomically, so that a crash leaves either the old or the new contents.
    pub fn put(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let temporary = format!("{name}{TEMPORARY_SUFFIX}");
        self.create(&temporary, 0)?;
        self.write_at(&temporary, 0, content)?;
        self.sync(&temporary)?;
        self.rename(&temporary, name)?;
        self.sync_directory()
    }
}
