//! A directory that keeps all changes in memory, so that `--check` can open a store without
//! writing.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};

use super::directory::Directory;

/// A file as its original, if it has one, and the writes that followed.
#[derive(Default)]
struct File {
    /// The file's name and size in the directory below.
    original: Option<(String, usize)>,
    size: usize,
    /// Each write's offset and bytes, oldest first.
    writes: Vec<(usize, Vec<u8>)>,
}

/// An overlay on a directory that is only read. The default has nothing below it, and is an empty
/// directory in memory.
#[derive(Default)]
pub struct OverlayDirectory {
    below: Option<Arc<dyn Directory>>,
    files: Mutex<BTreeMap<String, File>>,
}

impl OverlayDirectory {
    pub fn new(below: Arc<dyn Directory>) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        for name in below.list()? {
            let size = below.size(&name)?;
            files.insert(
                name.clone(),
                File {
                    original: Some((name, size)),
                    size,
                    writes: Vec::new(),
                },
            );
        }
        Ok(OverlayDirectory {
            below: Some(below),
            files: Mutex::new(files),
        })
    }

    fn files(&self) -> MutexGuard<'_, BTreeMap<String, File>> {
        self.files.lock().expect("no panic in another thread")
    }
}

impl Directory for OverlayDirectory {
    fn label(&self) -> &str {
        self.below.as_ref().map_or("memory", |below| below.label())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.files().keys().cloned().collect())
    }

    fn size(&self, name: &str) -> io::Result<usize> {
        Ok(self.files().get(name).ok_or(ErrorKind::NotFound)?.size)
    }

    fn read_at(&self, name: &str, offset: usize, buffer: &mut [u8]) -> io::Result<()> {
        let files = self.files();
        let end = offset + buffer.len();
        let file = files.get(name).ok_or(ErrorKind::NotFound)?;
        if end > file.size {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        buffer.fill(0);
        if let (Some(below), Some((original, size))) = (&self.below, &file.original) {
            below.read_at(
                original,
                offset,
                &mut buffer[..end.min(*size).saturating_sub(offset)],
            )?;
        }
        for (at, data) in &file.writes {
            let (from, to) = (offset.max(*at), end.min(at + data.len()));
            if from < to {
                buffer[from - offset..to - offset].copy_from_slice(&data[from - at..to - at]);
            }
        }
        Ok(())
    }

    fn create(&self, name: &str, size: usize) -> io::Result<()> {
        self.files().insert(
            name.into(),
            File {
                size,
                ..File::default()
            },
        );
        Ok(())
    }

    fn write_at(&self, name: &str, offset: usize, data: &[u8]) -> io::Result<()> {
        let mut files = self.files();
        let file = files.get_mut(name).ok_or(ErrorKind::NotFound)?;
        file.size = file.size.max(offset + data.len());
        file.writes.push((offset, data.into()));
        Ok(())
    }

    fn sync(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn rename(&self, name: &str, to: &str) -> io::Result<()> {
        let mut files = self.files();
        let file = files.remove(name).ok_or(ErrorKind::NotFound)?;
        files.insert(to.into(), file);
        Ok(())
    }

    fn unlink(&self, name: &str) -> io::Result<()> {
        self.files()
            .remove(name)
            .map(drop)
            .ok_or(ErrorKind::NotFound.into())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Ok(())
    }
}
