#![no_main]

#[path = "../peer_checks.rs"]
mod checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    checks::frames(data);
    checks::card(data);
});
