//! Pauses a single server's grants at a start that has cut a bad end off its log.

use std::mem::take;
use std::slice;
use std::time::Duration;

use ticketing_node::cluster::founding::paused_after_cut;
use ticketing_node::logger::{Level, Logger, Value};
use ticketing_node::storage::directory::OpenError;
use ticketing_node::storage::store::{Opened, is_full};
use ticketing_table::constants_gen::CLIENT_LEASE_MS_DEFAULT;
use ticketing_table::table::MS;

use crate::driver::os::system::{clock_ns, notify};
use crate::settings::values::show_duration;

const RETRY: Duration = Duration::from_secs(1);
const STILL_STARTING: &str = "EXTEND_TIMEOUT_USEC=60000000";
const WAITS: &str = "the disk is full, so the pause can't be stored; the server listens once you \
                     add space, or once the pause is over";

/// Store the pause, or let it pass if the disk is full. The store must then be opened again.
pub fn pause(mut opened: Opened, restart_grace_ms: u64, log: &Logger) -> Result<(), OpenError> {
    let grace_ms = restart_grace_ms.max(CLIENT_LEASE_MS_DEFAULT.into());
    let label = opened.store.directory().label().to_owned();
    let warn = |text: &str| {
        let fields = vec![("path", Value::text(&label))];
        log.always(Level::Warning, "data_dir", text, fields);
    };
    opened.store.notes.iter().for_each(|note| warn(note));
    let paused = paused_after_cut(&mut opened, grace_ms).map_err(|problem| {
        OpenError::lost(format!(
            "the log in data directory {label} can't be used: {problem}"
        ))
    })?;
    let Some((save, file)) = paused else {
        return Ok(());
    };
    warn(&format!(
        "grants are paused for {}, because the skipped end of the log may have held a grant",
        show_duration(grace_ms)
    ));
    let end_ns = clock_ns() + grace_ms * MS;
    let mut is_first = true;
    while clock_ns() < end_ns {
        match opened.store.write(slice::from_ref(&save), Some(&file)) {
            Err(error) if is_full(&error) => {}
            result => return Ok(result?),
        }
        if take(&mut is_first) {
            warn(WAITS);
        }
        notify(STILL_STARTING);
        std::thread::sleep(RETRY);
    }
    Ok(())
}
