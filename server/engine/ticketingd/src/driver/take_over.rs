//! A single server's wait for the keys that the last server at its address has granted.

use std::time::Instant;

use ticketing_node::logger::{Level, Logger, Value};

use super::address_notes::{AddressNotes, TIMEOUT};

pub const WHY_WAITING: &str =
    "the last server at this address had other data, and its keys may still be held";

pub struct Wait {
    ends: Option<Instant>,
}

impl Wait {
    /// Begin a wait if there is a note of other data, and log the reason.
    pub fn begin(notes: &AddressNotes, log: &mut Logger) -> Option<Self> {
        let Ok(found) = notes.others.recv_timeout(TIMEOUT) else {
            let text = "/tmp doesn't answer, so this server can't tell whether the last one at its \
                        address had other data";
            log.always(Level::Warning, "other_data", text, Vec::new());
            return None;
        };
        let other = found?;
        let left = other.ends.saturating_duration_since(Instant::now());
        let text = format!(
            "this server accepts no client for {:.0} s, because {WHY_WAITING}. The note names that \
             data; to use it, set --data-dir. If no key is held, delete the notes, or start with \
             --restart-grace 0",
            left.as_secs_f64()
        );
        let fields = vec![
            ("left_s", Value::seconds(left.as_nanos() as u64)),
            ("note", Value::text(&other.path.to_string_lossy())),
        ];
        log.always(Level::Warning, "other_data", &text, fields);
        Some(Wait {
            ends: Some(other.ends),
        })
    }

    /// Return whether the notes have ended, or were deleted.
    pub fn is_over(&mut self, notes: &AddressNotes) -> bool {
        if let Some(found) = notes.others.try_iter().last() {
            self.ends = found.map(|other| other.ends);
        }
        self.ends.is_none_or(|ends| Instant::now() >= ends)
    }
}
