//! Notes in /tmp that say until when a single server's keys may be held at its addresses.
//!
//! A server that takes over an address with other data, for example under another user, waits that
//! long. A note's name and times say everything, so no server opens another's note. The name is
//! `PREFIX,PLACE,HOST,IDENTITY,RANDOM`, and the Python server uses the same.
//!
//! Only the notes' own thread touches /tmp, which may hang.

use std::fs::{self, File, Metadata};
use std::io::{self, Write};
#[cfg(unix)]
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant, SystemTime};

use ring::digest::{SHA256, digest};
use ticketing_table::constants_gen::CLIENT_LEASE_MS_DEFAULT;

use super::os::system::random;
use super::os::threads;
use crate::settings::Settings;
use crate::settings::values::Address;

/// Not TMPDIR, because a shell may have it and cron may not.
const FOLDER: &str = "/tmp";
const PREFIX: &str = ".ticketing-note";
const ANY_HOST: &str = "any";
const RENEW: Duration = Duration::from_secs(1);
/// The most that a note counts for: the default lease, and two renewals of the note.
const AHEAD: Duration = Duration::from_millis(CLIENT_LEASE_MS_DEFAULT as u64 + 2000);
/// How long the server waits for /tmp when it starts or stops.
pub const TIMEOUT: Duration = Duration::from_secs(2);

/// The note of other data that ends last.
pub struct OtherNote {
    pub path: PathBuf,
    pub ends: Instant,
}

pub struct AddressNotes {
    /// Gets the result of each search. A server that waits searches until it finds None.
    pub others: Receiver<Option<OtherNote>>,
    changes: Sender<bool>,
    is_in_use: Option<bool>,
}

impl AddressNotes {
    /// Start the thread. `identity` is the data directory's node id, or random in memory mode.
    pub fn start(settings: &Settings, bound: &[Address], identity: u64) -> io::Result<Self> {
        let is_fixed = |address: &&Address| match address {
            Address::Tcp(_, port) => (settings.listen.iter())
                .any(|asked| matches!(asked, Address::Tcp(_, fixed) if fixed == port)),
            Address::Unix(_) => true,
        };
        let data = settings.data_dir.as_deref().unwrap_or(Path::new("memory"));
        let files = Files {
            places: bound.iter().filter(is_fixed).map(Place::of).collect(),
            identity: format!("{identity:x}"),
            text: format!("{}\n", data.display()),
            inherited: Vec::new(),
        };
        let (changes, changed) = channel();
        let (found, others) = channel();
        let waits = settings.waits_for_notes;
        threads::start("notes", move || files.run(waits, &found, &changed))?;
        Ok(AddressNotes {
            others,
            changes,
            is_in_use: None,
        })
    }

    /// Say whether keys may be held. No note is written or removed before the first call.
    pub fn set_in_use(&mut self, is_in_use: bool) {
        if self.is_in_use.replace(is_in_use) != Some(is_in_use) {
            _ = self.changes.send(is_in_use);
        }
    }

    /// Wait a moment for the last change. Notes that are in use stay.
    pub fn close(self) {
        drop(self.changes);
        while self.is_in_use.is_some() && self.others.recv_timeout(TIMEOUT).is_ok() {}
    }
}

/// One of the server's addresses.
struct Place {
    /// The port or a digest of the socket's path, with its network.
    name: String,
    host: String,
    note: Option<(PathBuf, File)>,
}

impl Place {
    fn of(address: &Address) -> Self {
        let (name, host) = match address {
            Address::Tcp(host, port) if host == "0.0.0.0" || host == "::" => {
                (port.to_string(), ANY_HOST)
            }
            Address::Tcp(host, port) => (port.to_string(), host.as_str()),
            Address::Unix(path) => {
                let path = fs::canonicalize(path).unwrap_or_else(|_| path.into());
                let sum = digest(&SHA256, path.as_os_str().as_encoded_bytes());
                let digits = sum.as_ref()[..8].iter().map(|byte| format!("{byte:02x}"));
                (digits.collect(), ANY_HOST)
            }
        };
        Place {
            name: format!("{name}.{}", network()),
            host: host.into(),
            note: None,
        }
    }

    fn overlaps(&self, name: &str, host: &str) -> bool {
        self.name == name && (self.host == host || self.host == ANY_HOST || host == ANY_HOST)
    }

    fn renew(&mut self, identity: &str, text: &str) -> io::Result<()> {
        self.note
            .take_if(|(path, _)| path.symlink_metadata().is_err());
        let (_, file) = match &mut self.note {
            Some(note) => note,
            missing => {
                let suffix = u64::from_be_bytes(random());
                let name = format!("{PREFIX},{},{},{identity},{suffix:x}", self.name, self.host);
                let path = Path::new(FOLDER).join(name);
                let mut file = File::create_new(&path)?;
                // The text is only for people, and a full disk may still take an empty note.
                _ = file.write_all(text.as_bytes());
                missing.insert((path, file))
            }
        };
        file.set_modified(SystemTime::now() + AHEAD)
    }
}

/// The thread's side. It ignores all errors, because a server must run without a writable /tmp.
struct Files {
    places: Vec<Place>,
    identity: String,
    text: String,
    /// The notes from earlier runs with the same data.
    inherited: Vec<PathBuf>,
}

impl Files {
    fn run(mut self, waits: bool, found: &Sender<Option<OtherNote>>, changed: &Receiver<bool>) {
        let limit = Instant::now() + AHEAD;
        let first = loop {
            let other = self.search(limit).filter(|_| waits);
            let is_free = other.is_none();
            _ = found.send(other);
            match changed.recv_timeout(if is_free { Duration::MAX } else { RENEW }) {
                Ok(is_in_use) => break is_in_use,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        };
        let mut is_in_use = first;
        loop {
            is_in_use = changed.try_iter().last().unwrap_or(is_in_use);
            self.write(is_in_use);
            // A killed server can't update its notes, so they stay ahead of the clock.
            match changed.recv_timeout(if is_in_use { RENEW } else { Duration::MAX }) {
                Ok(value) => is_in_use = value,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn write(&mut self, is_in_use: bool) {
        if is_in_use {
            for place in &mut self.places {
                _ = place.renew(&self.identity, &self.text);
            }
        } else {
            let own = self.places.iter_mut().filter_map(|place| place.note.take());
            for path in own.map(|(path, _)| path).chain(self.inherited.drain(..)) {
                _ = fs::remove_file(path);
            }
        }
    }

    /// Find the notes of these addresses, and delete the notes of any address that have ended.
    fn search(&mut self, limit: Instant) -> Option<OtherNote> {
        let mut others = Vec::new();
        self.inherited.clear();
        for entry in fs::read_dir(FOLDER).ok()?.map_while(Result::ok) {
            let name = entry.file_name();
            let parts = Vec::from_iter(name.to_str().unwrap_or_default().split(','));
            let [PREFIX, place, host, identity, _] = parts[..] else {
                continue;
            };
            // This doesn't follow a link.
            let Some(end) = entry.metadata().ok().and_then(|found| end_of(&found)) else {
                continue;
            };
            match end.duration_since(SystemTime::now()) {
                // A new note looks as if it had just ended, until its time is set.
                Err(past) if past.duration() > TIMEOUT => _ = fs::remove_file(entry.path()),
                _ if !self.places.iter().any(|own| own.overlaps(place, host)) => {}
                _ if identity == self.identity => self.inherited.push(entry.path()),
                Ok(left) => others.push(OtherNote {
                    path: entry.path(),
                    ends: limit.min(Instant::now() + left.min(AHEAD)),
                }),
                Err(_) => {}
            }
        }
        let last = others.into_iter().max_by_key(|other| other.ends);
        last.filter(|other| other.ends > Instant::now())
    }
}

/// Return the number of the network namespace, because containers may share /tmp.
#[cfg(unix)]
fn network() -> u64 {
    fs::metadata("/proc/self/ns/net").map_or(0, |found| found.ino())
}

#[cfg(not(unix))]
fn network() -> u64 {
    0
}

/// Return when a note ends. Anybody can set a file's time, but not the time of that change.
#[cfg(unix)]
fn end_of(note: &Metadata) -> Option<SystemTime> {
    let changed = Duration::new(note.ctime().try_into().ok()?, note.ctime_nsec() as u32);
    let latest = SystemTime::UNIX_EPOCH.checked_add(changed + AHEAD)?;
    note.is_file().then_some(note.modified().ok()?.min(latest))
}

#[cfg(not(unix))]
fn end_of(_: &Metadata) -> Option<SystemTime> {
    None
}
