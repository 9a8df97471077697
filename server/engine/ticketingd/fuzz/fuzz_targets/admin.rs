#![no_main]

#[path = "../admin_checks.rs"]
mod admin_checks;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    admin_checks::admin(data);
});
