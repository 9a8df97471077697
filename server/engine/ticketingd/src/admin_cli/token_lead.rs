//! Keeps the tokens of a restored or recovered cluster above those that its state doesn't know.
//!
//! Every election raises the tokens to the clock. That is enough unless they are ahead of the
//! clock.

use ticketing_node::cluster::entries::Noop;
use ticketing_node::raft::messages::{Entry, NOOP};

use super::error::{Error, Exit};
use crate::driver::os::system::unix_ms;

/// The limit keeps future tokens below 2^63, so that they fit a signed column.
pub const TOKENS_ABOVE_MAX: u64 = 9_000_000_000_000_000_000;
const TOKENS_PER_MS: u64 = 1 << 20;

/// Return the token to which an election would raise the tokens at this moment.
pub fn clock_token() -> u64 {
    unix_ms().saturating_mul(TOKENS_PER_MS)
}

/// Return the number that all new tokens must be above. `given` is from --tokens-above.
///
/// Only an election in the log records the clock, so a snapshot doesn't tell the lead.
pub fn tokens_above(last_token: u64, log: &[Entry], given: u64, clock: u64) -> Result<u64, Error> {
    if last_token <= clock {
        return Ok(given);
    }
    let with_lead = log
        .iter()
        .rfind(|entry| entry.kind == NOOP)
        .and_then(|election| Noop::decode(election.payload.cached()?).ok())
        .and_then(|election| clock.checked_sub(election.token_floor))
        .map(|since_election| last_token.saturating_add(since_election));
    match with_lead {
        Some(token) if token < 1 << 63 => Ok(token.max(given)),
        // Beyond its limit, the option can't be asked for.
        _ if given > last_token || last_token >= TOKENS_ABOVE_MAX => Ok(given),
        _ => Err(Exit::Usage.because(format!(
            "the last known token, {last_token}, is ahead of this machine's clock, and the files \
             don't tell which tokens came after it; set --tokens-above to a higher number, which \
             must also be above every token in use"
        ))),
    }
}

/// Return a line for the report if the tokens are at least a second ahead of the clock.
pub fn about_lead(last_token: u64) -> &'static str {
    if last_token.saturating_sub(clock_token()) < 1_000 * TOKENS_PER_MS {
        return "";
    }
    "that is ahead of the clock, which older backups don't know, so take a new backup\n"
}
