//! What secret files and access files have in common: encodings, line endings and names.

use std::io::Read;
use std::path::Path;

use ticketing_table::constants_gen::SECRET_FILE_BYTES_MAX;

use super::error::{Checked, SettingsError, wrong};

/// A value, or the reason why the contents of a file are refused.
pub type Parsed<T> = Result<T, String>;

/// Return the contents of a small file.
pub fn read(path: &Path) -> Checked<Vec<u8>> {
    let mut content = Vec::new();
    let file = std::fs::File::open(path);
    match file.and_then(|file| {
        file.take(SECRET_FILE_BYTES_MAX as u64 + 1)
            .read_to_end(&mut content)
    }) {
        Err(error) => Err(SettingsError::unreadable(path, &error)),
        Ok(bytes) if bytes > SECRET_FILE_BYTES_MAX => Err(wrong!(
            "it is larger than {} MiB",
            SECRET_FILE_BYTES_MAX >> 20
        )),
        Ok(_) => Ok(content),
    }
}

/// Return the error for a setting whose file is refused. `holds` describes the right contents.
pub fn refusal(called: &str, path: &Path, holds: &str, error: SettingsError) -> SettingsError {
    error.in_file(called, path, |why| {
        format!("{called} must be a file with {holds} (got {path:?}: {why})")
    })
}

/// Return a file's lines, with their numbers.
pub fn split(content: &[u8]) -> Parsed<Vec<(usize, &str)>> {
    let text = std::str::from_utf8(content)
        .map_err(|_| "it is not valid UTF-8; save the file as UTF-8")?;
    let lines = text.strip_prefix('\u{FEFF}').unwrap_or(text).lines();
    let numbered = (1..).zip(lines.flat_map(|line| line.split('\r')));
    let checked = numbered.map(|(number, line)| match line.contains('\0') {
        true => Err(format!(
            "line {number}: it must not contain NUL; save the file as UTF-8"
        )),
        false => Ok((number, line)),
    });
    checked.collect()
}

/// Split the text at the first of these characters.
pub fn cut<'a>(text: &'a str, separators: &[char]) -> (&'a str, Option<&'a str>) {
    let mut parts = text.splitn(2, separators);
    (parts.next().unwrap_or_default(), parts.next())
}

pub fn is_name(name: &str) -> bool {
    (1..=32).contains(&name.len())
        && name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
}

pub fn is_invisible(letter: char) -> bool {
    matches!(
        u32::from(letter),
        0x01..=0x1F | 0x7F..=0xA0 | 0xAD | 0x1680 | 0x2000..=0x200F | 0x2028..=0x202F
            | 0x205F..=0x206F | 0x3000 | 0xFEFF
    )
}

/// Reads the cases that all servers and clients share.
#[cfg(test)]
pub mod cases {
    pub fn unhex(text: &str) -> Vec<u8> {
        (0..text.len() / 2)
            .map(|at| u8::from_str_radix(&text[2 * at..2 * at + 2], 16).expect("hex"))
            .collect()
    }

    /// Return the fields of each case in a file of `spec/`.
    pub fn read(name: &str) -> Vec<Vec<String>> {
        let text = std::fs::read_to_string(format!(
            "{}/../../../spec/{name}",
            env!("CARGO_MANIFEST_DIR")
        ))
        .unwrap();
        let lines = text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        let cases: Vec<_> = lines
            .map(|line| line.split('\t').map(String::from).collect())
            .collect();
        assert!(cases.len() > 50);
        cases
    }

    /// Whether a message names this line, or no line if `line` is 0, and contains the wording.
    pub fn says(why: &str, line: &str, wording: &str) -> bool {
        let named = why
            .strip_prefix("line ")
            .and_then(|rest| rest.split(':').next())
            .unwrap_or("0");
        named == line && why.to_lowercase().contains(wording)
    }
}
