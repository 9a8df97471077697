#![no_main]

#[allow(dead_code)]
#[path = "../stored/mod.rs"]
mod stored;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    stored::log(data);
});
