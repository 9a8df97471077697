//! Keeps a mistyped path from creating an empty data directory next to the real data.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use ticketing_node::formats_gen::IDENTITY_FILE;
use ticketing_node::storage::directory::OpenError;
use ticketing_node::storage::identity::MAGIC_PREFIX;

use crate::failure::lacks_descriptors;
use crate::settings::as_written::for_shell;

/// Return an error if `path` is inside or directly above another data directory.
pub fn refuse_if_nested(path: &Path) -> Result<(), OpenError> {
    if path.join(IDENTITY_FILE).symlink_metadata().is_ok() {
        return Ok(());
    }
    // Check the path both as written and with its links resolved, because a link may lead into a
    // data directory or out of one.
    let absolute = std::path::absolute(path)?;
    let written = normalised(&absolute);
    let real = real(&absolute);
    let outer = [&written]
        .into_iter()
        .chain(&real)
        .flat_map(|path| path.ancestors().skip(1))
        .map(Path::to_path_buf);
    let mut inner: Vec<PathBuf> = if_readable(written.read_dir())?
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .collect();
    inner.sort();
    let others = outer
        .map(|other| ("inside", other))
        .chain(inner.into_iter().map(|other| ("directly above", other)));
    for (place, other) in others {
        if is_data_directory(&other)? {
            return Err(refusal(path, place, &other));
        }
    }
    Ok(())
}

fn refusal(path: &Path, place: &str, other: &Path) -> OpenError {
    OpenError::Unusable(format!(
        "no data directory is created at {}, because that is {place} the data directory {}. A \
         server there would know no tickets, and could grant held keys again. To use the existing \
         data, set --data-dir {}. If that data is no longer needed, move it somewhere else first",
        path.display(),
        other.display(),
        for_shell(other)
    ))
}

/// Resolve each `..` in an absolute path without looking at links.
fn normalised(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut normal, part| {
        match part {
            Component::ParentDir => _ = normal.pop(),
            _ => normal.push(part),
        }
        normal
    })
}

/// Resolve the links in an absolute path whose last parts may not exist.
fn real(path: &Path) -> Option<PathBuf> {
    path.canonicalize()
        .ok()
        .or_else(|| Some(real(path.parent()?)?.join(path.file_name()?)))
}

/// Ignore an error, unless it is a lack of file descriptors, which says nothing about the file.
fn if_readable<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if lacks_descriptors(&error) => Err(error),
        result => Ok(result.ok()),
    }
}

fn is_data_directory(path: &Path) -> io::Result<bool> {
    let identity = path.join(IDENTITY_FILE);
    let mut start = [0; MAGIC_PREFIX.len()];
    if !identity.is_file() {
        return Ok(false);
    }
    let read = File::open(identity).and_then(|mut file| file.read_exact(&mut start));
    Ok(if_readable(read)?.is_some() && start == MAGIC_PREFIX)
}
