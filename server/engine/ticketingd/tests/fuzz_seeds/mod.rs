//! Saves the tests' valid inputs for the fuzzers to start from.

use std::hash::{DefaultHasher, Hasher};
use std::path::Path;

/// If `FUZZ_CORPUS` names a folder, write the input to the target's subfolder.
pub fn save(target: &str, input: &[u8]) {
    if let Some(corpus) = std::env::var_os("FUZZ_CORPUS") {
        let folder = Path::new(&corpus).join(target);
        std::fs::create_dir_all(&folder).unwrap();
        let mut hasher = DefaultHasher::new();
        hasher.write(input);
        std::fs::write(folder.join(format!("valid-{:x}", hasher.finish())), input).unwrap();
    }
}
