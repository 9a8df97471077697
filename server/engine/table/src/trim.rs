//! Decides when to ask the allocator to return freed memory to the system. By itself, glibc returns
//! only the top of its heap, so one young allocation keeps everything below it.

use crate::table::{MS, Table};

/// If the footprint falls by this much, trim at once: a trim takes longer the more it returns.
const STEP_BYTES: usize = 8 << 20;
/// A smaller fall is returned at most once per `INTERVAL_NS`, because bursts would need it again.
const LEAST_BYTES: usize = 1 << 19;
const INTERVAL_NS: u64 = 500 * MS;

#[derive(Default)]
pub struct TrimSchedule {
    /// The highest footprint since the last trim.
    peak_bytes: usize,
    /// The time of the last trim.
    last_ns: u64,
}

impl TrimSchedule {
    /// Take note of the current footprint, and return whether the caller should trim now.
    #[inline]
    pub fn is_due(&mut self, footprint_bytes: usize, now: u64) -> bool {
        self.peak_bytes = self.peak_bytes.max(footprint_bytes);
        let fall = self.peak_bytes - footprint_bytes;
        let is_worthwhile = fall >= LEAST_BYTES.max(footprint_bytes / 8)
            && now.abs_diff(self.last_ns) >= INTERVAL_NS;
        let is_due = fall >= STEP_BYTES || is_worthwhile;
        if is_due {
            *self = TrimSchedule {
                peak_bytes: footprint_bytes,
                last_ns: now,
            };
        }
        is_due
    }
}

impl Table {
    /// Return the bytes in the table's large blocks. The number of tickets would be a poor measure:
    /// if they end in random order, the last few free nearly all blocks.
    #[inline]
    pub fn footprint_bytes(&self) -> usize {
        let slabs = self.tickets.bytes()
            + self.waiters.bytes()
            + self.queues.bytes()
            + self.sharing.holders.bytes();
        slabs
            + self.keys.cell_bytes()
            + self.leases.bytes()
            + self.waits.bytes()
            + self.graces.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_fall_is_returned_in_steps_and_bursts_only_now_and_then() {
        let mut trims = TrimSchedule::default();
        let falling: Vec<_> = (0..=20)
            .rev()
            .filter(|&mib| trims.is_due(mib << 20, 0))
            .collect();
        assert_eq!(falling, [12, 4]);
        let bursts: Vec<_> = (1..=1200)
            .filter(|&ms| trims.is_due((ms as usize % 2) << 21, ms * MS))
            .collect();
        assert_eq!(bursts, [500, 1000]);
    }
}
