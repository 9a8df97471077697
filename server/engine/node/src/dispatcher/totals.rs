//! The lock table's counters, as they are reported to operators.

use std::array::from_fn;

use ticketing_table::counts::{ANSWERS, ENDS, Histogram, OPS, WAITS};
use ticketing_table::table::Table;

#[derive(Default)]
pub struct Totals {
    pub results: [[u64; ANSWERS.len()]; OPS.len()],
    pub ended: [u64; ENDS.len()],
    pub waits: [Histogram; WAITS.len()],
    pub hold: Histogram,
    pub grants: u64,
    pub handoffs: u64,
    pub leases_too_long: u64,
    pub forbidden: u64,
}

impl Totals {
    /// Return a table's counters, less a baseline. The result wraps, so that it can be a negative
    /// baseline.
    pub fn since(table: &Table, baseline: &Totals) -> Self {
        let counts = &table.counts;
        Totals {
            results: from_fn(|op| minus(&counts.results[op], &baseline.results[op])),
            ended: minus(&counts.ended, &baseline.ended),
            waits: from_fn(|result| {
                histogram_minus(&counts.waits[result], &baseline.waits[result])
            }),
            hold: histogram_minus(&counts.hold, &baseline.hold),
            grants: table
                .last_token
                .wrapping_add(1)
                .wrapping_sub(table.first_token)
                .wrapping_sub(baseline.grants),
            handoffs: counts.handoffs.wrapping_sub(baseline.handoffs),
            leases_too_long: counts
                .leases_too_long
                .wrapping_sub(baseline.leases_too_long),
            forbidden: counts.forbidden.wrapping_sub(baseline.forbidden),
        }
    }

    pub fn requests(&self) -> u64 {
        self.results.as_flattened().iter().sum()
    }
}

fn minus<const N: usize>(counts: &[u64; N], baseline: &[u64; N]) -> [u64; N] {
    from_fn(|at| counts[at].wrapping_sub(baseline[at]))
}

fn histogram_minus(of: &Histogram, baseline: &Histogram) -> Histogram {
    Histogram {
        counts: minus(&of.counts, &baseline.counts),
        sum_ns: of.sum_ns.wrapping_sub(baseline.sum_ns),
    }
}
