//! Explains which file, directory or mount is in the way if the system refuses access.

use std::io::{self, ErrorKind};
use std::path::Path;

use ticketing_node::explain;

#[cfg(unix)]
pub use self::unix::{directory_obstacle, is_public, socket_obstacle};
#[cfg(unix)]
use self::unix::{for_this_user, lacks_inodes, who_may_read};

/// Return why a file can't be read, as the words that follow its name.
pub fn unreadable(path: &Path, error: &io::Error) -> String {
    let more = if error.kind() == ErrorKind::PermissionDenied {
        who_may_read(path)
    } else {
        String::new()
    };
    format!("can't be read: {}{more}", explain(error))
}

/// Return why a call in a data directory has failed, if access was refused or a link leads nowhere.
pub fn directory_problem(path: &Path, error: &io::Error) -> Option<String> {
    matches!(
        error.kind(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
    )
    .then(|| directory_obstacle(path).unwrap_or_else(|| explain(error) + &for_this_user()))
    .or_else(|| dangling_link(path))
}

/// Return the message for a path that leads through a link without a target.
pub fn dangling_link(path: &Path) -> Option<String> {
    // A slash at the end would make the system follow the link.
    let mut missing = path
        .components()
        .as_path()
        .ancestors()
        .filter(|up| matches!(up.try_exists(), Ok(false)));
    let (link, target) = missing.find_map(|up| Some((up.display(), up.read_link().ok()?)))?;
    Some(format!(
        "{link} is a link to {}, which doesn't exist; mount its disk, or correct the link",
        target.display()
    ))
}

/// Return the words to add to an error that says "no space", if the disk at `path` has no room for
/// another name.
pub fn inode_hint(path: &Path, error: &io::Error) -> &'static str {
    match error.kind() == ErrorKind::StorageFull && lacks_inodes(path) {
        true => ": the disk has no free inodes (see df -i)",
        false => "",
    }
}

#[cfg(not(unix))]
fn lacks_inodes(_: &Path) -> bool {
    false
}

#[cfg(not(unix))]
pub fn directory_obstacle(_: &Path) -> Option<String> {
    None
}

#[cfg(not(unix))]
pub fn socket_obstacle(_: &Path, _: &io::Error) -> Option<String> {
    None
}

#[cfg(not(unix))]
pub fn is_public(_: &Path) -> bool {
    false
}

#[cfg(not(unix))]
fn for_this_user() -> String {
    String::new()
}

#[cfg(not(unix))]
fn who_may_read(_: &Path) -> String {
    String::new()
}

#[cfg(unix)]
mod unix {
    use std::io::{self, ErrorKind};
    use std::os::unix::fs::{FileTypeExt, MetadataExt};
    use std::path::{Path, PathBuf};

    use rustix::fs::{Access, StatVfsMountFlags, access, statvfs};
    use rustix::process::geteuid;
    use ticketing_node::formats_gen::{IDENTITY_FILE, REPLACED_FILE, SEGMENT_PREFIX};
    use ticketing_node::storage::names::is_snapshot;

    use crate::settings::as_written::for_shell;

    const GIVE_ACCESS: &str = "give that user access to it";
    /// Linux follows as many symbolic links.
    const LINKS_MAX: usize = 40;

    /// Whether every user can read or write a file.
    pub fn is_public(path: &Path) -> bool {
        path.metadata().is_ok_and(|found| found.mode() & 0o007 != 0)
    }

    pub fn lacks_inodes(path: &Path) -> bool {
        let disk = Path::new(".")
            .join(path)
            .ancestors()
            .find_map(|up| statvfs(up).ok());
        disk.is_some_and(|disk| disk.f_files > 0 && disk.f_favail == 0)
    }

    pub fn who_may_read(path: &Path) -> String {
        match closed_parent(path, LINKS_MAX) {
            Some(up) => format!(
                "{}; {GIVE_ACCESS}",
                for_user(&format!("the directory {}", up.display()), &up)
            ),
            None if access(path, Access::READ_OK).is_ok() => for_this_user(),
            None => format!("{}; {GIVE_ACCESS}", for_user("the file", path)),
        }
    }

    /// Return what keeps a server from using or creating a data directory.
    pub fn directory_obstacle(path: &Path) -> Option<String> {
        if let Some(closed) = closed_parent(path, LINKS_MAX) {
            return Some(denied(&closed, GIVE_ACCESS));
        }
        if let Some(problem) = super::dangling_link(path) {
            return Some(problem);
        }
        if !path.is_dir() {
            let parent = std::path::absolute(path)
                .ok()?
                .parent()?
                .canonicalize()
                .ok()?;
            access(&parent, Access::WRITE_OK).err()?;
            return read_only(&parent)
                .or_else(|| Some(denied(&parent, "create the data directory for that user")));
        }
        let (blocking, _) = needs(path)
            .into_iter()
            .find(|(found, mode)| access(found, *mode).is_err())?;
        let folder = for_shell(path);
        let flag = if blocking == path { "" } else { "-R " };
        let advice = match blocking.metadata() {
            Ok(found) if found.uid() == geteuid().as_raw() => {
                format!("run: chmod {flag}u+rwX {folder}")
            }
            _ => format!(
                "if that is the server's user, then as root, run: chown {flag}{} {folder}",
                this_user()
            ),
        };
        read_only(&blocking).or_else(|| Some(denied(&blocking, &advice)))
    }

    /// Return what keeps a server from making a Unix socket, or None if `error` says it all.
    pub fn socket_obstacle(path: &Path, error: &io::Error) -> Option<String> {
        let is_denied = match error.kind() {
            ErrorKind::PermissionDenied => true,
            ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::AddrInUse => false,
            _ => return None,
        };
        if let Some(closed) = closed_parent(path, LINKS_MAX) {
            return Some(denied(&closed, GIVE_ACCESS));
        }
        let parent = path.parent()?;
        if !parent.is_dir() {
            return Some(format!(
                "there is no directory {}; create it, or choose another path",
                parent.display()
            ));
        }
        let is_socket = path
            .metadata()
            .is_ok_and(|found| found.file_type().is_socket());
        if path.symlink_metadata().is_ok() && !is_socket {
            let text =
                "a file that isn't a socket is in the way; remove it, or choose another path";
            return Some(text.into());
        }
        if is_denied && access(parent, Access::WRITE_OK).is_err() {
            return Some(denied(parent, GIVE_ACCESS));
        }
        // Without write access, the server can't find out whether the socket is in use.
        (is_socket && (is_denied || access(path, Access::WRITE_OK).is_err())).then(|| {
            format!(
                "Permission denied{}; if no server uses it, remove it, or choose another path",
                for_user("the socket", path)
            )
        })
    }

    /// Return the access that a server needs. It replaces other files instead of changing them.
    fn needs(folder: &Path) -> Vec<(PathBuf, Access)> {
        let files = folder
            .read_dir()
            .into_iter()
            .flatten()
            .flatten()
            .filter(|entry| entry.path().is_file());
        let mut names =
            Vec::from_iter(files.filter_map(|entry| entry.file_name().into_string().ok()));
        names.sort();
        let written = Vec::from_iter(
            names
                .iter()
                .filter(|name| name.starts_with(SEGMENT_PREFIX))
                .rev()
                .take(2),
        );
        let mut found = vec![(
            folder.into(),
            Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK,
        )];
        for name in &names {
            if name == "lock" || written.contains(&name) {
                found.push((folder.join(name), Access::READ_OK | Access::WRITE_OK));
            } else if [IDENTITY_FILE, REPLACED_FILE].contains(&name.as_str())
                || name.starts_with(SEGMENT_PREFIX)
                || is_snapshot(name)
            {
                found.push((folder.join(name), Access::READ_OK));
            }
        }
        found
    }

    /// Return the first directory on the way to `path` that this user may not enter.
    fn closed_parent(path: &Path, links_left: usize) -> Option<PathBuf> {
        let path = std::path::absolute(path).ok()?;
        let is_closed = |up: &&Path| up.is_dir() && access(*up, Access::EXEC_OK).is_err();
        path.ancestors()
            .skip(1)
            .find(is_closed)
            .map(PathBuf::from)
            .or_else(|| {
                let (link, target) = path
                    .ancestors()
                    .find_map(|up| Some((up, up.read_link().ok()?)))?;
                let followed = link
                    .parent()?
                    .join(target)
                    .join(path.strip_prefix(link).ok()?);
                closed_parent(&followed, links_left.checked_sub(1)?)
            })
    }

    /// Return the message for a path on a read-only mount.
    fn read_only(path: &Path) -> Option<String> {
        let device = |path: &Path| {
            statvfs(path)
                .ok()
                .filter(|found| found.f_flag.contains(StatVfsMountFlags::RDONLY))?;
            Some(path.metadata().ok()?.dev())
        };
        let path = path.canonicalize().ok()?;
        let own = device(&path)?;
        let mount = path
            .ancestors()
            .take_while(|up| device(up) == Some(own))
            .last()?
            .display();
        Some(format!(
            "{mount} is mounted read-only; mount it for writing, or under systemd, add the data \
             directory to ReadWritePaths"
        ))
    }

    fn denied(path: &Path, advice: &str) -> String {
        let subject = format!(
            "the {} {}",
            if path.is_dir() { "directory" } else { "file" },
            path.display()
        );
        format!("Permission denied{}; {advice}", for_user(&subject, path))
    }

    fn for_user(subject: &str, path: &Path) -> String {
        let Ok(found) = path.metadata() else {
            return for_this_user();
        };
        let user = name_in("/etc/passwd", found.uid());
        let group = name_in("/etc/group", found.gid());
        format!(
            "{} ({subject} belongs to {user}:{group} and has mode {:03o})",
            for_this_user(),
            found.mode() & 0o7777
        )
    }

    pub fn for_this_user() -> String {
        format!(" for the user {}", this_user())
    }

    fn this_user() -> String {
        name_in("/etc/passwd", geteuid().as_raw())
    }

    /// Return the name of a user or a group, or else its number. A static binary has no name
    /// service.
    fn name_in(list: &str, number: u32) -> String {
        let text = std::fs::read_to_string(list).unwrap_or_default();
        let number = number.to_string();
        let line = text
            .lines()
            .find(|line| line.split(':').nth(2) == Some(&number));
        line.and_then(|line| line.split(':').next())
            .map_or(number, String::from)
    }
}
