//! Matches keys against the patterns of `--long-held-keys`.

/// The keys that match one of several patterns, in which `*` stands for any bytes.
#[derive(Clone, Default)]
pub struct KeyPatterns {
    /// Each pattern, split at its stars.
    patterns: Vec<Vec<Vec<u8>>>,
}

impl KeyPatterns {
    pub fn new(patterns: &[impl AsRef<[u8]>]) -> Self {
        let parts = |pattern: &[u8]| {
            Vec::from_iter(pattern.split(|&byte| byte == b'*').map(<[u8]>::to_vec))
        };
        KeyPatterns {
            patterns: Vec::from_iter(patterns.iter().map(|pattern| parts(pattern.as_ref()))),
        }
    }

    #[inline(always)]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.patterns.iter().any(|parts| matches(parts, key))
    }
}

/// The first place of each middle part leaves the most room for the rest, so none is tried twice.
fn matches(parts: &[Vec<u8>], key: &[u8]) -> bool {
    let [first, middle @ .., last] = parts else {
        return parts[0] == key;
    };
    key.strip_suffix(last.as_slice())
        .and_then(|rest| rest.strip_prefix(first.as_slice()))
        .and_then(|rest| middle.iter().try_fold(rest, |rest, part| after(rest, part)))
        .is_some()
}

/// Return what follows the first occurrence of `part`.
fn after<'a>(text: &'a [u8], part: &[u8]) -> Option<&'a [u8]> {
    (0..=text.len()).find_map(|at| text[at..].strip_prefix(part))
}
