//! Limits what one connection may send in a turn by how long its requests take. In a table with a
//! million waiters, a request costs fifty times as much as in a small one.

use ticketing_node::dispatcher::PART_BYTES;

/// How long the dispatcher should work for one connection in a turn.
const PART_NS: u64 = 100_000;
/// The smallest part. A turn with less input says little about what requests cost.
const PART_BYTES_MIN: usize = 1024;

pub struct Pace {
    /// The most that is read from one connection in a turn.
    pub part_bytes: usize,
}

impl Default for Pace {
    fn default() -> Self {
        Pace {
            part_bytes: PART_BYTES,
        }
    }
}

impl Pace {
    /// Record how long the dispatcher took for a turn's input.
    pub fn measured(&mut self, bytes: usize, took_ns: u64) {
        if bytes >= PART_BYTES_MIN {
            // Parts grow slowly, because expensive requests tend to come in bursts.
            let most = PART_BYTES.min(2 * self.part_bytes);
            self.part_bytes = (bytes as u64 * PART_NS / took_ns.max(1))
                .clamp(PART_BYTES_MIN as u64, most as u64) as usize;
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn parts_shrink_while_requests_are_slow() {
        let mut pace = super::Pace::default();
        let turns = [
            (100_000, 200_000, 16_384),
            (16_384, 400_000, 4096),
            (25, 9_000_000, 4096),
            (4096, 9_000_000, 1024),
            (25, 1, 1024),
            (1024, 0, 2048),
            (2048, 10_000, 4096),
        ];
        for (bytes, took_ns, part_bytes) in turns {
            pace.measured(bytes, took_ns);
            assert_eq!(pace.part_bytes, part_bytes);
        }
    }
}
