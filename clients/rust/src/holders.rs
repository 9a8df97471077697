//! The result of `inspect`.

use crate::wire::constants_gen::HOLDER_LIMIT_SHARED;
use crate::wire::replies::HolderEntry;
use std::time::Duration;

/// Who holds a key, and how many wait for it. See [`Client::inspect`](crate::Client::inspect).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inspection {
    /// The oldest holders, oldest first. At most 16 are listed.
    pub holders: Vec<Holder>,
    /// The number of holders, including those that are not listed.
    pub holder_count: usize,
    /// The number of requests that wait for the key.
    pub waiter_count: usize,
    /// How long the server will still grant nothing, after a restart or a restore. Normally zero.
    pub paused_for: Duration,
}

/// A ticket that holds an inspected key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The ticket's fencing token.
    pub token: u64,
    /// How many holders the ticket tolerates: 1 if it is exclusive, and `None` for a reader.
    pub limit: Option<usize>,
    /// Whether the holder is a reader.
    pub shared: bool,
    /// The time left on the lease.
    pub remaining: Duration,
    /// The client's label, such as `billing;rust/0.1.0`. Empty while the client is not connected.
    pub label: String,
    /// The client's name: the label up to its last `;`, or all of it.
    pub name: String,
}

impl Holder {
    pub(crate) fn new(entry: &HolderEntry<'_>) -> Self {
        let shared = entry.limit == HOLDER_LIMIT_SHARED;
        Self {
            token: entry.token,
            limit: (!shared).then_some(usize::from(entry.limit)),
            shared,
            remaining: Duration::from_millis(u64::from(entry.remaining_ms)),
            label: entry.label.to_owned(),
            name: entry
                .label
                .rsplit_once(';')
                .map_or(entry.label, |(name, _)| name)
                .to_owned(),
        }
    }
}
