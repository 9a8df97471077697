//! Says why a lease ran out. The cause is only added to messages, and changes nothing that is sent.

use super::requests::{NS_PER_MS, NS_PER_S};
use super::tickets::Held;
use std::fmt;

/// The longest delay that doesn't count as lateness.
const JITTER_NS: i64 = 100 * NS_PER_MS;

/// Gives the part of a lease by which a client must be late to blame the program. Two blocked steps
/// of half a lease lose a ticket, and make its deadlines a sixth of the lease late.
const LATE_DIVISOR: i64 = 6;

#[derive(Clone, Copy)]
pub(super) enum ExpiryCause {
    RenewalOff,
    RanLate { late_ns: i64 },
    NotConfirmed,
    LateGrant,
}

impl fmt::Display for ExpiryCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RenewalOff => {
                f.write_str("its lease ended, and automatic renewal (auto_extend) is off")
            }
            Self::RanLate { late_ns } => {
                let tenths = late_ns / (NS_PER_S / 10);
                write!(
                    f,
                    "the client ran at least {}.{} s late, because the program was blocked or paused",
                    tenths / 10,
                    tenths % 10
                )
            }
            Self::NotConfirmed => f.write_str("no renewal was confirmed in time"),
            Self::LateGrant => f.write_str("its lease had ended when the client read the grant"),
        }
    }
}

impl Held {
    /// Returns how long the ticket's deadline has been waiting, unless that is mere jitter.
    pub(super) fn overdue_ns(&self, now_ns: i64) -> i64 {
        let due_ns = match self.extending {
            None => self.expires_ns.min(self.extend_ns),
            Some(_) => self.expires_ns,
        };
        if now_ns - due_ns > JITTER_NS {
            now_ns - due_ns
        } else {
            0
        }
    }

    /// Returns why the lease ran out. The ticket must still be in the state `Held`.
    pub(super) fn expiry_cause(&self, now_ns: i64) -> ExpiryCause {
        if !self.auto_extend && self.extending.is_none() {
            return ExpiryCause::RenewalOff;
        }
        let late_ns = self.late_ns + self.overdue_ns(now_ns);
        let is_late = late_ns * LATE_DIVISOR >= i64::from(self.lease_ms) * NS_PER_MS;
        if self.auto_extend && is_late && !self.was_offline {
            ExpiryCause::RanLate { late_ns }
        } else {
            ExpiryCause::NotConfirmed
        }
    }
}
