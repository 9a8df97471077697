//! Decides how long `close` waits for a server.

use super::requests::NS_PER_MS;
use crate::wire::constants_gen::CLIENT_CLOSE_TIMEOUT_MS;

const TIMEOUT_NS: i64 = CLIENT_CLOSE_TIMEOUT_MS as i64 * NS_PER_MS;
const TOTAL_NS: i64 = 5 * TIMEOUT_NS;
const TICK_NS: i64 = 50 * NS_PER_MS;

/// Counts the time of `close` in short ticks, because only a late timer shows a stall.
pub(super) struct CloseTimer {
    /// The first doesn't count, because it may have begun before the call.
    pub(super) failed_rounds: u32,
    called_ns: i64,
    due_ns: i64,
    end_ns: i64,
}

impl CloseTimer {
    pub(super) fn new(now_ns: i64) -> Self {
        Self {
            failed_rounds: 0,
            called_ns: now_ns,
            due_ns: now_ns,
            end_ns: now_ns + TIMEOUT_NS,
        }
    }

    /// Returns when to tick again, or `None` if the time is up.
    pub(super) fn tick(&mut self, now_ns: i64) -> Option<i64> {
        let (late_ns, limit_ns) = (now_ns - self.due_ns, self.called_ns + TOTAL_NS);
        if self.due_ns < self.called_ns + TIMEOUT_NS {
            self.end_ns += late_ns; // Even past the limit, or one long stall would leave keys held.
        } else if self.failed_rounds < 2 && self.end_ns < limit_ns {
            self.end_ns = limit_ns.min(self.end_ns + late_ns);
        }
        self.due_ns = self.end_ns.min(now_ns + TICK_NS);
        (now_ns < self.end_ns).then_some(self.due_ns)
    }
}
