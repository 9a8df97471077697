//! Runs the checks of the fuzz targets `log` and `snapshot` on mutations of valid files. This needs
//! no fuzzer.
//!
//! `MUTATIONS` sets how many inputs each test tries. If `FUZZ_CORPUS` names a folder, the tests
//! also write the valid inputs there, for the fuzzer to start from.

mod fuzz_seeds;
#[path = "../fuzz/stored/mod.rs"]
mod stored;

use std::collections::BTreeMap;
use std::panic::catch_unwind;

use stored::{Outcome, VALID};

const MUTATIONS: usize = 2_000;
/// Numbers at which arithmetic overflows, and counts for which no memory may be reserved.
const EXTREMES: [u64; 8] = [
    0,
    1,
    u32::MAX as u64,
    1 << 62,
    i64::MAX as u64 - 1,
    1 << 63,
    u64::MAX - 1,
    u64::MAX,
];

/// Return an input with up to three changes, whose checksums are mostly repaired. `seed` decides
/// which.
fn mutation(valid: &[u8], seed: usize) -> Vec<u8> {
    let mut state = (seed as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let mut draw = move |end: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 33) as usize % end
    };
    let mut data = valid.to_vec();
    for _ in 0..[1, 1, 2, 3][draw(4)] {
        let at = draw(data.len() - 8);
        let from = draw(data.len() - 8);
        let extreme = EXTREMES[draw(EXTREMES.len())].to_be_bytes();
        match draw(18) {
            0 => data.insert(at, draw(256) as u8),
            1 => _ = data.remove(at),
            2 => data.truncate(at.max(16)),
            3..=6 => data[at..at + 8].copy_from_slice(&extreme),
            7 => data.copy_within(from..from + 8, at),
            8..=10 => data[at] ^= 1 << draw(8),
            11..=13 => data[at] = draw(5) as u8,
            14..=15 => data[at] = draw(256) as u8,
            // An index or a term is stored in several places, which must agree.
            _ => {
                let old = (1 + draw(12) as u64).to_be_bytes();
                for at in 0..data.len() - 8 {
                    if data[at..at + 8] == old && draw(4) > 0 {
                        data[at..at + 8].copy_from_slice(&extreme);
                    }
                }
            }
        }
    }
    data.insert(0, u8::from(draw(8) > 0));
    data
}

fn mutate(target: &str, check: fn(&[u8]) -> Outcome, files: &[Vec<u8>]) {
    for input in files
        .iter()
        .flat_map(|file| [0, 1].map(|control| [&[control], &file[..]].concat()))
    {
        assert_eq!(check(&input), Outcome::Served);
        fuzz_seeds::save(target, &input);
    }
    let count = std::env::var("MUTATIONS").map_or(MUTATIONS, |text| {
        text.parse().expect("a number in MUTATIONS")
    });
    let mut outcomes = BTreeMap::<_, usize>::new();
    let mut failed = Vec::new();
    for seed in 0..count {
        match catch_unwind(|| check(&mutation(&files[seed % files.len()], seed))) {
            Ok(outcome) => *outcomes.entry(outcome).or_default() += 1,
            Err(_) => failed.push(seed),
        }
    }
    println!("{target}: {outcomes:?}");
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
    // If either were rare, the mutations would test little.
    assert!(
        [Outcome::Refused, Outcome::Served]
            .iter()
            .all(|outcome| outcomes[outcome] > count / 10),
        "{outcomes:?}"
    );
}

#[test]
fn logs() {
    mutate("log", stored::log, &VALID.logs);
}

#[test]
fn snapshots() {
    mutate(
        "snapshot",
        stored::snapshot,
        std::slice::from_ref(&VALID.snapshot),
    );
}

/// Random mutations seldom hit a counter exactly. The first bytes of each file have all kinds of
/// them.
#[test]
fn counters_that_are_about_to_overflow() {
    for at in 0..512 {
        let changed = |file: &[u8]| {
            [
                &[1],
                &file[..at],
                &(u64::MAX - 1).to_be_bytes(),
                &file[at + 8..],
            ]
            .concat()
        };
        stored::log(&changed(&VALID.logs[0]));
        stored::snapshot(&changed(&VALID.snapshot));
    }
}
