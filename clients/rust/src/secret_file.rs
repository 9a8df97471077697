//! Reads a secret file by the rules in `spec/secret-files.txt`. No message shows anything from the
//! file.

use crate::errors::{Error, Result};
use crate::files::{File, LastGood};
use crate::wire::constants_gen::{SECRET_BYTES_MAX, SECRET_FILE_BYTES_MAX};
use std::collections::HashSet;
use std::path::Path;

const ADVISED_BYTES: usize = 16;
const EXACT_HINT: &str = ". To use a secret exactly as it is written, write `NAME:exact SECRET`";

/// A value, or the reason why the file is refused.
type Parsed<T> = std::result::Result<T, String>;

pub(crate) type SecretFile = LastGood<Vec<u8>>;

/// Reads a secret file. The value is its first secret, if the server would accept the whole file.
pub(crate) fn read(path: &Path) -> Result<SecretFile> {
    let file = File::read("the secret file", path, SECRET_FILE_BYTES_MAX)?;
    LastGood::new(vec![file], |files| {
        first(&files[0].content).map_err(|why| Error::invalid(format!("{}: {why}", files[0])))
    })
}

fn first(content: &[u8]) -> Parsed<Vec<u8>> {
    let text = std::str::from_utf8(content)
        .map_err(|_| "it is not valid UTF-8; save the file as UTF-8")?;
    let entries = entries(text.strip_prefix('\u{feff}').unwrap_or(text))?;
    let mut names = HashSet::new();
    let mut first = None;
    for (number, entry) in &entries {
        let (name, secret) =
            parse(entry, entries.len() == 1).map_err(|why| format!("line {number}: {why}"))?;
        if !names.insert(name) {
            let why =
                "an earlier line has the same name (a secret without a name is called `default`)";
            return Err(format!("line {number}: {why}"));
        }
        first.get_or_insert(secret);
    }
    Ok(first.ok_or("it contains no secret")?.into())
}

/// Returns the lines that are neither blank nor comments, with their numbers.
fn entries(content: &str) -> Parsed<Vec<(usize, &str)>> {
    let mut entries = Vec::new();
    for (number, line) in (1..).zip(content.lines().flat_map(|line| line.split('\r'))) {
        if line.contains('\0') {
            let why = "a secret must not contain NUL; save the file as UTF-8";
            return Err(format!("line {number}: {why}"));
        }
        let text = line.trim_start_matches([' ', '\t']);
        let is_comment = text.starts_with('#') && text.contains([' ', '\t']);
        if !is_comment && !text.trim_start_matches('#').is_empty() {
            entries.push((number, line.trim_start_matches(' ')));
        }
    }
    Ok(entries)
}

/// Returns an entry's name and secret.
fn parse(entry: &str, is_alone: bool) -> Parsed<(&str, &str)> {
    let mut words = entry.splitn(2, ' ');
    let (word, rest) = (words.next().unwrap_or_default(), words.next());
    let exact = word.strip_suffix(":exact");
    let (name, secret) = match (exact, rest) {
        (Some(name), _) => (name, rest.unwrap_or_default()),
        (None, Some(secret)) => (word, secret),
        (None, None) => ("default", entry),
    };
    if let (None, Some(why)) = (exact, ambiguity(entry, secret, is_alone)) {
        return Err(format!("{why}{EXACT_HINT}"));
    }
    let fits = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    if !(1..=32).contains(&name.len()) || !name.chars().all(fits) {
        return Err(
            "the part before the space must be a name of 1 to 32 characters (A-Z a-z 0-9 . _ -)"
                .into(),
        );
    }
    if !(1..=SECRET_BYTES_MAX).contains(&secret.len()) {
        return Err(format!("a secret must have 1 to {SECRET_BYTES_MAX} bytes"));
    }
    if exact.is_none()
        && name.len() >= ADVISED_BYTES
        && (secret.len() < ADVISED_BYTES || secret.contains(' '))
    {
        let why =
            "the first word could be a name or the secret; write `name secret`, without a note";
        return Err(format!("{why}{EXACT_HINT}"));
    }
    Ok((name, secret))
}

/// Returns the reason why an entry could mean two secrets, if there is one.
fn ambiguity(entry: &str, secret: &str, is_alone: bool) -> Option<&'static str> {
    if entry.starts_with('#') && !is_alone {
        return Some("it could be a comment or a secret; for a comment, put a space after the #");
    }
    let is_quoted = |text: &str| matches!(text.as_bytes(), [first @ (b'"' | b'\'' | b'`'), .., last] if first == last);
    let checks = [
        (
            entry.contains('\t'),
            "it contains a tab; put one space between the name and the secret",
        ),
        (
            entry.contains(is_invisible),
            "it contains an invisible character, such as a no-break space; remove it",
        ),
        (
            entry.ends_with(' ') || secret.starts_with(' '),
            "there is an extra space before or after the secret; remove it",
        ),
        (
            [" #", " // ", " ; "]
                .iter()
                .any(|mark| entry.contains(mark)),
            "it seems to end with a comment; put the comment on a line that starts with `# `",
        ),
        (
            is_assignment(entry),
            "it looks like the assignment of a variable; write only the secret",
        ),
        (
            is_quoted(entry)
                || is_quoted(secret)
                || secret.starts_with(|letter| matches!(letter, '\u{2018}'..='\u{201F}')),
            "the secret is in quotes; remove them",
        ),
    ];
    checks
        .into_iter()
        .find_map(|(applies, why)| applies.then_some(why))
}

fn is_invisible(letter: char) -> bool {
    matches!(
        u32::from(letter),
        0x01..=0x1F | 0x7F..=0xA0 | 0xAD | 0x1680 | 0x2000..=0x200F | 0x2028..=0x202F | 0x205F..=0x206F | 0x3000 | 0xFEFF
    )
}

fn is_assignment(entry: &str) -> bool {
    let names_a_secret = |(before, _): (&str, &str)| {
        let lower = before.to_ascii_lowercase();
        lower.ends_with("secret")
            || lower.ends_with("token")
            || (before.starts_with("TICKETING_") && !before.contains(' '))
    };
    entry
        .split_once(' ')
        .is_some_and(|(word, rest)| word == "export" || rest.starts_with("= "))
        || entry.split_once('=').is_some_and(names_a_secret)
}

#[cfg(test)]
mod tests {
    fn unhex(text: &str) -> Vec<u8> {
        (0..text.len() / 2)
            .map(|at| u8::from_str_radix(&text[2 * at..2 * at + 2], 16).expect("hex"))
            .collect()
    }

    /// REQ-URL-SECRETFILE
    #[test]
    fn secret_files_are_parsed_as_the_shared_vectors_specify() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../spec/secret-files.txt");
        let text = std::fs::read_to_string(path).expect("the cases");
        let cases: Vec<&str> = text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .collect();
        assert!(cases.len() > 50);
        for case in cases {
            let fields: Vec<&str> = case.split('\t').collect();
            let outcome = super::first(&unhex(fields[1]));
            if fields[2] == "ok" {
                assert_eq!(outcome, Ok(unhex(fields[3])), "{}", fields[0]);
                continue;
            }
            let why = outcome.expect_err(fields[0]).to_lowercase();
            let wording = match fields[4] {
                "empty" => "no secret",
                "hash" => "a comment or a secret",
                "length" => "1 to 1024 bytes",
                "order" => "a name or the secret",
                "twice" => "the same name",
                cause => cause,
            };
            let line = why
                .strip_prefix("line ")
                .and_then(|rest| rest.split(':').next())
                .unwrap_or("0");
            assert!(
                line == fields[3] && why.contains(wording) && !why.contains("0123"),
                "{}: {why}",
                fields[0]
            );
        }
    }
}
