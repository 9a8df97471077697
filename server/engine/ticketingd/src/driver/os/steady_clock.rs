//! Keeps a time daemon from shortening leases, when it runs Linux's monotonic clocks fast.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::{Mutex, PoisonError};

use rustix::time::ClockId;
use ticketing_table::table::MS;

/// How often the clocks are compared. chrony's fastest slew gains less than 1 ms in this time.
const COMPARE_NS: u64 = 10 * MS;

/// The boot clock, less what the slewed clocks have gained on the raw one. It never goes back.
///
/// The raw clock alone won't do. It stops during a suspend, and would outrun the clients whose
/// clocks are slowed together with the server's.
pub struct SteadyClock {
    /// How far the slewed clock was ahead of the raw one at the last comparison. Only a comparison
    /// takes this lock, and only its holder writes the other fields.
    lead_ns: Mutex<i128>,
    /// No reading from before the last comparison is later than this.
    floor_ns: AtomicU64,
    gained_ns: AtomicU64,
    /// The boot clock's time for the next comparison.
    due_ns: AtomicU64,
}

impl SteadyClock {
    pub const fn new() -> Self {
        SteadyClock {
            lead_ns: Mutex::new(u64::MAX as i128),
            floor_ns: AtomicU64::new(0),
            gained_ns: AtomicU64::new(0),
            due_ns: AtomicU64::new(0),
        }
    }

    pub fn now_ns(&self, mut read: impl FnMut(ClockId) -> u64) -> u64 {
        let now = read(ClockId::Boottime);
        // The fields are read in the reverse order of their writes. So a reading that sees a new
        // due time sees its gain, and one that sees a new gain sees its floor.
        if now >= self.due_ns.load(Acquire) {
            self.compare(now, read);
        }
        let steady = now.saturating_sub(self.gained_ns.load(Acquire));
        steady.max(self.floor_ns.load(Acquire))
    }

    #[cold]
    fn compare(&self, now: u64, mut read: impl FnMut(ClockId) -> u64) {
        let mut lead_ns = self.lead_ns.lock().unwrap_or_else(PoisonError::into_inner);
        let (due_ns, gained_ns) = (self.due_ns.load(Acquire), self.gained_ns.load(Acquire));
        if now < due_ns {
            // Another thread was first.
            return;
        }
        // The thread may be interrupted between two readings, so they only give bounds for the
        // lead. A change counts once it is certain.
        let [before, raw, after] = [
            ClockId::Monotonic,
            ClockId::MonotonicRaw,
            ClockId::Monotonic,
        ]
        .map(|clock| i128::from(read(clock)));
        let gain = (before - raw - *lead_ns).max(0);
        *lead_ns = (*lead_ns + gain).min(after - raw);
        let floor_ns = due_ns.saturating_sub(gained_ns);
        self.floor_ns.fetch_max(floor_ns, Release);
        self.gained_ns.store(gained_ns + gain as u64, Release);
        self.due_ns.store(now + COMPARE_NS, Release);
    }
}

#[cfg(test)]
mod tests {
    use ticketing_node::SECOND;

    use super::*;

    /// Read a clock after each of some steps, in which the slewed clocks run at `percent` of the
    /// raw one. Each reading takes `reading_ns`. Return the time that the clock has counted, and
    /// the raw time.
    fn counted(phases: &[(u64, u64, u64)], reading_ns: u64) -> (u64, u64) {
        let (mut raw, mut slewed) = (2 * SECOND, SECOND);
        let clock = SteadyClock::new();
        let mut times = Vec::new();
        for &(steps, step_ns, percent) in [(1, 0, 100)].iter().chain(phases) {
            for _ in 0..steps {
                raw += step_ns;
                slewed += step_ns * percent / 100;
                let now = clock.now_ns(|id| {
                    raw += reading_ns;
                    slewed += reading_ns;
                    if id == ClockId::MonotonicRaw {
                        raw
                    } else {
                        slewed
                    }
                });
                times.push((now, raw));
            }
        }
        assert!(times.is_sorted_by_key(|&(now, _)| now));
        let (first, last) = (times[0], times[times.len() - 1]);
        (last.0 - first.0, last.1 - first.1)
    }

    #[test]
    fn gains_are_dropped_whether_the_server_is_busy_or_idle() {
        for (steps, step_ns) in [(300_000, MS / 10), (1, 30 * SECOND)] {
            for reading_ns in [0, 100_000] {
                let (counted, raw) = counted(&[(steps, step_ns, 108)], reading_ns);
                assert!(counted.abs_diff(raw) < 2 * MS, "{counted} for {raw}");
            }
        }
    }

    #[test]
    fn a_loss_is_kept_and_pays_for_no_later_gain() {
        let phases = [(10, SECOND, 92), (10, SECOND, 108)];
        assert_eq!(counted(&phases, 0), (19_200 * MS, 20 * SECOND));
    }

    #[test]
    fn a_reading_that_a_comparison_overtakes_does_not_go_back() {
        let at = |boot_ms: u64, raw_ms: u64| {
            move |id| match id {
                ClockId::MonotonicRaw => raw_ms * MS,
                _ => boot_ms * MS,
            }
        };
        let clock = SteadyClock::new();
        clock.now_ns(at(100, 100));
        let earlier = clock.now_ns(at(108, 108));
        let overtaken = clock.now_ns(|id| {
            assert_eq!(clock.now_ns(at(120, 115)), 115 * MS);
            at(109, 109)(id)
        });
        assert!((earlier..=115 * MS).contains(&overtaken), "{overtaken}");
    }

    #[test]
    fn a_suspend_counts() {
        let clock = SteadyClock::new();
        clock.now_ns(|_| SECOND);
        let woken = |id| {
            if id == ClockId::Boottime {
                60 * SECOND
            } else {
                SECOND
            }
        };
        assert_eq!(clock.now_ns(woken), 60 * SECOND);
    }
}
