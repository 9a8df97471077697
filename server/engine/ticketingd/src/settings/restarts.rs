//! The defaults that keep a restarted server from granting a key that is still held.
//!
//! Clients know a server by its address, so the default data directory belongs to that address.

use std::path::{Path, PathBuf};

use ticketing_node::dispatcher::Limits;
use ticketing_node::formats_gen::IDENTITY_FILE;
use ticketing_table::constants_gen::CLIENT_LEASE_MS_DEFAULT;

use super::error::{Checked, wrong};
use super::permissions::directory_obstacle;
use super::sources::Given;
use super::values::Address;
use crate::joined;

const CHOICES: &str = "choose a directory with --data-dir (TICKETING_DATA_DIR), or set it to off \
                       to keep tickets only in memory";

/// Return the directory for these addresses, or None if no client could find them again, or if
/// this system can't have one.
pub fn default_data_dir(listen: &[Address]) -> Checked<Option<PathBuf>> {
    if !listen.iter().any(is_lasting) || cfg!(not(unix)) {
        return Ok(None);
    }
    let states = state_directories();
    let lasting = listen.iter().filter(|address| is_lasting(address));
    let own_places = Vec::from_iter(lasting.map(place));
    let mut used = with_data(&states);
    let state = states
        .first()
        .filter(|_| !used.is_empty() || !is_inherited() || has_temporary_home());
    if used.is_empty() {
        // Even a service looks here, because it may have had a wrapper as its main process.
        let places = own_places.iter().flatten();
        used.extend(places.filter(|path| has_data(path)).cloned());
        used.sort();
        used.dedup();
    }
    let places = match state {
        Some(state) => vec![state.join("data")],
        None => own_places.into_iter().collect::<Checked<_>>()?,
    };
    let path = match &used[..] {
        [] => &places[0],
        [only] if places.contains(only) => only,
        // The operator must say which data is current. It may be older than a run in memory.
        _ => {
            let found = joined(used.iter().map(|path| format!("{path:?}")), " and ");
            return Err(wrong!("a server's data is in {found}; {CHOICES}"));
        }
    };
    if !path.exists() && is_emptied(path) {
        return Err(wrong!(
            "the server would keep its tickets in {path:?}, but the system empties that folder; \
             {CHOICES}. If a server has just run at this address, start once with \
             --restart-grace set to your longest lease"
        ));
    }
    let mut missing = path.ancestors().take_while(|folder| !folder.is_dir());
    if missing.any(|folder| directory_obstacle(folder).is_some()) {
        return Err(wrong!(
            "the server would keep its tickets in {path:?}, but can't write there; {CHOICES}"
        ));
    }
    Ok(Some(path.clone()))
}

/// Refuse a new directory for a socket whose default directory still has the tickets.
pub fn check_forgotten_data(listen: &[Address], data_dir: &Path) -> Checked<()> {
    let sockets = listen.iter().filter(|it| matches!(it, Address::Unix(_)));
    match sockets.flat_map(place).find(|path| has_data(path)) {
        Some(used) if !has_data(data_dir) => Err(wrong!(
            "this socket's tickets are in {used:?}; stop its server and move that directory to \
             {data_dir:?}, or delete it if no key is held"
        )),
        _ => Ok(()),
    }
}

/// Make a server that may have lost its tickets wait for the leases that it has granted.
pub fn set_restart_grace(given: &Given, listen: &[Address], in_memory: bool, limits: &mut Limits) {
    if !listen.iter().any(is_lasting) {
        return;
    }
    // A new directory may replace a lost one. Only a first try on one machine doesn't wait.
    let is_exposed = !listen.iter().all(Address::is_local);
    if !given.has("restart-grace") && (in_memory || is_exposed) {
        limits.restart_grace_ms = CLIENT_LEASE_MS_DEFAULT.into();
        if in_memory && given.has("max-lease") {
            limits.restart_grace_ms = limits.restart_grace_ms.max(limits.max_lease_ms);
        }
    }
    if in_memory && limits.restart_grace_ms > 0 && !given.has("max-lease") {
        limits.max_lease_ms = limits.max_lease_ms.min(limits.restart_grace_ms);
    }
}

/// Return a warning for a server in memory mode whose state directory has data.
pub fn unused_data() -> Option<String> {
    Some(format!(
        "{} has a server's data, but this server runs in memory, and may grant keys that are \
         still held; set TICKETING_DATA_DIR to use the data",
        with_data(&state_directories()).first()?.display()
    ))
}

/// Return a warning for a default directory that the system will delete.
pub fn emptied_data(path: &Path) -> Option<String> {
    is_emptied(path).then(|| {
        format!(
            "the server keeps its tickets in {path:?}, but the system empties that folder; move \
             the directory, and set --data-dir"
        )
    })
}

/// Whether clients could find a restarted server at this address again.
pub fn is_lasting(address: &Address) -> bool {
    !matches!(address, Address::Tcp(_, 0))
}

/// Whether systemd has set its variables for another process, such as a CI agent.
fn is_inherited() -> bool {
    std::env::var_os("SYSTEMD_EXEC_PID")
        .is_some_and(|pid| !pid.is_empty() && pid != *std::process::id().to_string())
}

/// Whether systemd empties the home folder whenever a service with `PrivateTmp=` stops.
fn has_temporary_home() -> bool {
    let home = PathBuf::from(std::env::var_os("HOME").unwrap_or_default());
    home == Path::new("/tmp") || home == Path::new("/var/tmp")
}

/// Whether a new directory would be lost at a reboot, or whenever its service stops.
fn is_emptied(path: &Path) -> bool {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
    let nearest = path.ancestors().find_map(|up| up.canonicalize().ok());
    (directories_in("RUNTIME_DIRECTORY").into_iter())
        .chain([PathBuf::from("/run")])
        .flat_map(|folder| folder.canonicalize())
        .any(|folder| nearest.as_ref().is_some_and(|it| it.starts_with(folder)))
}

fn state_directories() -> Vec<PathBuf> {
    directories_in("STATE_DIRECTORY")
}

fn directories_in(variable: &str) -> Vec<PathBuf> {
    std::env::split_paths(&std::env::var_os(variable).unwrap_or_default())
        .filter(|path| !path.as_os_str().is_empty())
        .collect()
}

fn has_data(folder: &Path) -> bool {
    folder.join(IDENTITY_FILE).exists()
}

/// Return the data directories among the state directories and their folders.
fn with_data(states: &[PathBuf]) -> Vec<PathBuf> {
    let entries = states.iter().flat_map(|state| state.read_dir()).flatten();
    let mut folders = states.to_vec();
    folders.extend(entries.flatten().map(|entry| entry.path()));
    folders.retain(|folder| has_data(folder));
    folders.sort();
    folders
}

fn place(address: &Address) -> Checked<PathBuf> {
    match address {
        Address::Unix(path) => Ok(format!("{path}.data").into()),
        // XDG_STATE_HOME is ignored, because a shell may have it and cron may not.
        Address::Tcp(_, port) => std::env::home_dir()
            .filter(|home| home.is_absolute() && home.is_dir())
            .map(|home| home.join(format!(".local/state/ticketing/{port}")))
            .ok_or_else(|| {
                wrong!("this user has no home folder to keep the tickets in; {CHOICES}")
            }),
    }
}
