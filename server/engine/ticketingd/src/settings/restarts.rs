//! The defaults that keep a restarted server from granting a key that is still held.
//!
//! Clients know a server by its address, so the default data directory belongs to that address.

use std::path::{Path, PathBuf};

use ticketing_node::dispatcher::Limits;
use ticketing_node::formats_gen::IDENTITY_FILE;
use ticketing_table::constants_gen::CLIENT_LEASE_MS_DEFAULT;

use super::error::{wrong, Checked};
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
    let (places, used) = match states.first() {
        Some(state) => (vec![state.join("data")], with_data(&states)),
        None => {
            let lasting = listen.iter().filter(|address| is_lasting(address));
            let places = lasting.map(place).collect::<Checked<Vec<_>>>()?;
            let mut used = Vec::from_iter(places.iter().filter(|path| has_data(path)).cloned());
            used.sort();
            used.dedup();
            (places, used)
        }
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
    let mut missing = path.ancestors().take_while(|folder| !folder.is_dir());
    if missing.any(|folder| directory_obstacle(folder).is_some()) {
        return Err(wrong!(
            "the server would keep its tickets in {path:?}, but can't write there; {CHOICES}"
        ));
    }
    Ok(Some(path.clone()))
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

fn is_lasting(address: &Address) -> bool {
    !matches!(address, Address::Tcp(_, 0))
}

fn state_directories() -> Vec<PathBuf> {
    std::env::split_paths(&std::env::var_os("STATE_DIRECTORY").unwrap_or_default())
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
