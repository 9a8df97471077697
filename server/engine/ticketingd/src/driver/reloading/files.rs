//! Reloads the secret, token, access and TLS files when they change, and keeps reporting those that
//! fail.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use ticketing_node::SECOND;
use ticketing_node::dispatcher::Secret;

use crate::driver::os::{system, threads};
use crate::settings::access::{Access, Contents};
use crate::settings::error::Checked;
use crate::settings::privileges::Privilege;
use crate::settings::tls::certificate::Role;
use crate::settings::tls::{Pems, Tls, TlsFiles};

/// The names of the files in metrics.
const ACCESS_FILES: [&str; 2] = ["secret-file", "access-file"];
pub const TLS: &str = "tls";
pub const ADMIN_TLS: &str = "admin-tls";
pub const PEER_TLS: &str = "peer-tls";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How often a file that can't be loaded is reported again.
const REPEAT_NS: u64 = 60 * SECOND;

pub enum Update {
    Access(Access),
    /// One file is broken, but the other has taken access away.
    Narrowed(Vec<Secret>),
    Privileged(Privilege, Vec<Secret>),
    /// The name is `TLS`, `ADMIN_TLS` or `PEER_TLS`.
    Tls(&'static str, Tls),
    /// Why a file can't be loaded, or None if it can be loaded again.
    Failing(&'static str, Option<String>),
    /// A reload that was asked for is complete.
    Done,
}

/// Return the log's field `what` for a file's name in metrics.
pub fn subject(file: &str) -> &'static str {
    match file {
        TLS => "tls",
        "admin-secret-file" | ADMIN_TLS => "admin",
        "cluster-secret-file" | PEER_TLS => "peers",
        "http-token-file" => "token",
        _ => "secrets",
    }
}

/// What a file contained when it was last used, and when it was last looked at.
struct Watched<T> {
    used: T,
    seen: Option<T>,
}

impl<T: PartialEq> Watched<T> {
    fn new(used: T) -> Self {
        Watched { used, seen: None }
    }

    /// Return the contents if they should be used. A change counts only when it has been seen
    /// twice, because a file that is still being written may end with half a line, which is a valid
    /// secret.
    fn look(&mut self, found: T, is_asked: bool) -> Option<&T> {
        if is_asked || (self.seen.as_ref() == Some(&found) && found != self.used) {
            self.used = found;
            self.seen = None;
            return Some(&self.used);
        }
        self.seen = Some(found);
        None
    }
}

/// The file with the secrets that give a privilege.
struct PrivilegedFile {
    privilege: Privilege,
    path: PathBuf,
    watched: Watched<Checked<Vec<Secret>>>,
}

/// The TLS files of a port.
struct PortFiles {
    name: &'static str,
    files: TlsFiles,
    watched: Watched<Checked<Pems>>,
    /// The roles that the port needs, but the chain in use doesn't allow.
    unfit: Vec<Role>,
}

pub struct Watcher {
    /// The settings at the start, which stand in for a file that can't be read again.
    first: Access,
    in_use: Access,
    /// For each of `ACCESS_FILES`, whether it is a regular file, and so can be read again.
    is_file: [bool; 2],
    contents: Watched<Contents>,
    privileged_files: Vec<PrivilegedFile>,
    tls: Vec<PortFiles>,
    /// For each file that can't be loaded, the reason and when to report it next.
    failing: BTreeMap<&'static str, (String, u64)>,
}

impl Watcher {
    /// Watch these files, given with the contents that are in use.
    pub fn new(
        access: Access,
        privileged_files: Vec<(Privilege, PathBuf)>,
        tls: Vec<(&'static str, TlsFiles, Pems)>,
    ) -> Self {
        // A pipe, such as the shell's `<(command)`, can be read only once.
        let is_file = [&access.secret_file, &access.access_file]
            .map(|file| file.as_ref().is_some_and(|path| path.is_file()));
        let privileged_files = privileged_files
            .into_iter()
            .filter(|(_, path)| path.is_file());
        let watched = |privilege| Watched::new(Ok(access.privileged[privilege as usize].clone()));
        let tls = tls
            .into_iter()
            .filter(|(_, files, _)| files.paths().all(|path| path.is_file()));
        let port = |(name, files, used): (_, TlsFiles, Pems)| {
            let unfit = files
                .unfit_roles(&used)
                .into_iter()
                .map(|(role, _)| role)
                .collect();
            PortFiles {
                name,
                files,
                watched: Watched::new(Ok(used)),
                unfit,
            }
        };
        let mut contents = access.read_again([false; 2]);
        if let (Ok(secrets), true) = (&mut contents.0, is_file[0]) {
            // This is how the secret file yields them.
            secrets
                .iter_mut()
                .for_each(|secret| secret.prefix = Some(Vec::new()));
        }
        Watcher {
            privileged_files: privileged_files
                .map(|(privilege, path)| PrivilegedFile {
                    privilege,
                    path,
                    watched: watched(privilege),
                })
                .collect(),
            first: access.clone(),
            in_use: access,
            is_file,
            contents: Watched::new(contents),
            tls: tls.map(port).collect(),
            failing: BTreeMap::new(),
        }
    }

    /// Start the thread that watches the files. A message to the returned sender reloads them at
    /// once. `wake` is called after each update.
    pub fn start(
        mut self,
        wake: impl Fn() + Send + 'static,
    ) -> io::Result<(Sender<()>, Receiver<Update>)> {
        let (ask, asked) = channel();
        let (updates, updated) = channel();
        threads::start("watch", move || {
            loop {
                let is_asked = match asked.recv_timeout(POLL_INTERVAL) {
                    Err(RecvTimeoutError::Disconnected) => return,
                    result => result.is_ok(),
                };
                for update in self.poll(is_asked, system::clock_ns()) {
                    _ = updates.send(update);
                    wake();
                }
            }
        })?;
        Ok((ask, updated))
    }

    /// Return the names of the files that are watched.
    pub fn files(&self) -> impl Iterator<Item = &'static str> {
        let access = ACCESS_FILES
            .into_iter()
            .zip(self.is_file)
            .filter_map(|(file, is_file)| is_file.then_some(file));
        access
            .chain(
                self.privileged_files
                    .iter()
                    .map(|file| file.privilege.setting()),
            )
            .chain(self.tls.iter().map(|tls| tls.name))
    }

    /// Read the files, and return what the server has to do.
    pub fn poll(&mut self, is_asked: bool, now: u64) -> Vec<Update> {
        let mut updates = Vec::new();
        let mut outcomes = Vec::new();
        let found = self.first.read_again(self.is_file);
        if let Some(found) = self
            .contents
            .look(found, is_asked && self.is_file.contains(&true))
        {
            let before = self.in_use.secrets.clone();
            let problems = self.in_use.reload(found.clone());
            if problems == [None, None] {
                updates.push(Update::Access(self.in_use.clone()));
            } else if self.in_use.secrets != before {
                updates.push(Update::Narrowed(self.in_use.secrets.clone()));
            }
            outcomes.extend(ACCESS_FILES.into_iter().zip(problems));
        }
        for at in 0..self.privileged_files.len() {
            outcomes.extend(self.poll_privileged(at, is_asked, &mut updates));
        }
        for PortFiles {
            name,
            files,
            watched,
            unfit,
        } in &mut self.tls
        {
            // Whether a certificate is accepted may depend on the time.
            let is_retry = self
                .failing
                .get(name)
                .is_some_and(|&(_, due_ns)| due_ns <= now);
            if let Some(found) = watched.look(files.read(), is_asked || is_retry) {
                let loaded = found
                    .as_ref()
                    .map_err(Clone::clone)
                    .and_then(|pems| files.reload(pems, unfit));
                match loaded {
                    Ok(tls) => {
                        updates.push(Update::Tls(name, tls));
                        outcomes.push((name, None));
                    }
                    Err(why) => outcomes.push((name, Some(why.to_string()))),
                }
            }
        }
        // The metric changes first, so that it is right for whoever has seen the log line.
        let mut reports = self.reports(outcomes, is_asked, now);
        reports.append(&mut updates);
        reports.extend(is_asked.then_some(Update::Done));
        reports
    }

    /// Read a privilege's secrets. If they were loaded or refused, return the file's name and its
    /// problem.
    ///
    /// This file and the clients' files are refused while they share a restricted secret. A change
    /// on either side may end that, so the other side is then tried again.
    fn poll_privileged(
        &mut self,
        at: usize,
        is_asked: bool,
        updates: &mut Vec<Update>,
    ) -> Option<(&'static str, Option<String>)> {
        let PrivilegedFile {
            privilege,
            ref path,
            ref mut watched,
        } = self.privileged_files[at];
        let access = &self.in_use;
        let known = &self.in_use.privileged[privilege as usize];
        let found = privilege.read(path).and_then(|found| {
            let added = found
                .iter()
                .filter(|new| known.iter().all(|old| old.value != new.value));
            Ok(access
                .check_apart(privilege, &Vec::from_iter(added.cloned()))
                .map(|()| found)?)
        });
        let problem = match watched.look(found, is_asked)? {
            Ok(found) => {
                self.in_use.privileged[privilege as usize].clone_from(found);
                updates.push(Update::Privileged(privilege, found.clone()));
                if self.failing.contains_key(ACCESS_FILES[1]) {
                    // No real contents equal this, so the access file counts as changed.
                    self.contents.used.1 = Err(String::new().into());
                }
                None
            }
            Err(why) => Some(format!("{}: {why}", path.display())),
        };
        Some((privilege.setting(), problem))
    }

    /// Record how loading these files went, and return the reports that are due.
    fn reports(
        &mut self,
        outcomes: Vec<(&'static str, Option<String>)>,
        is_asked: bool,
        now: u64,
    ) -> Vec<Update> {
        let mut reports = Vec::new();
        for (file, problem) in outcomes {
            match problem {
                None => reports.extend(
                    self.failing
                        .remove(file)
                        .map(|_| Update::Failing(file, None)),
                ),
                Some(why)
                    if self
                        .failing
                        .get(file)
                        .is_some_and(|(known, _)| *known == why) => {}
                Some(why) => _ = self.failing.insert(file, (why, now)),
            }
        }
        for (file, (why, due_ns)) in self
            .failing
            .iter_mut()
            .filter(|(_, (_, due_ns))| is_asked || *due_ns <= now)
        {
            *due_ns = now + REPEAT_NS;
            reports.push(Update::Failing(file, Some(why.clone())));
        }
        reports
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_still_being_written_is_not_used() {
        let mut watched = Watched::new("old");
        let looks = ["old", "old", "ne", "new", "new", "new"];
        let used = looks.map(|found| watched.look(found, false).is_some());
        assert_eq!(used, [false, false, false, false, true, false]);
    }

    #[test]
    fn a_broken_file_is_reported_every_minute_until_it_loads() {
        let path = std::env::temp_dir().join(format!("ticketingd-watch-{}", std::process::id()));
        std::fs::write(&path, "").unwrap();
        let secrets = vec![Secret::new("default", b"a-secret").unwrap()];
        let (rules, privileged) = Default::default();
        let access = Access {
            secret_file: Some(path.clone()),
            secrets,
            access_file: None,
            rules,
            privileged,
        };
        let mut watcher = Watcher::new(access, Vec::new(), Vec::new());
        let mut reports = Vec::new();
        for second in (0..300).step_by(2) {
            if second == 130 {
                std::fs::write(&path, "a-secret").unwrap();
            }
            for update in watcher.poll(false, second * SECOND) {
                if let Update::Failing("secret-file", why) = update {
                    reports.push((second, why.is_some()));
                }
            }
        }
        std::fs::remove_file(path).unwrap();
        assert_eq!(reports, [(2, true), (62, true), (122, true), (132, false)]);
    }
}
