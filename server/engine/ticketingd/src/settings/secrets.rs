//! Reads secret files by the rules in `spec/secret-files.txt`. No message shows anything that may
//! be a secret.

use std::collections::HashSet;
use std::path::Path;

use ticketing_node::dispatcher::Secret;
use ticketing_table::constants_gen::SECRET_BYTES_WARN;

use super::error::{Checked, wrong};
use super::lines::{self, Parsed, cut, is_invisible, is_name};

const ADVISED_BYTES: usize = SECRET_BYTES_WARN as usize;
const EXACT_HINT: &str = ". To use a secret exactly as it is written, write `NAME:exact SECRET`";

/// Return a warning for each secret that is too short.
pub fn weak(secrets: &[Secret]) -> Vec<String> {
    let problem = format!("is shorter than {ADVISED_BYTES} bytes and could be guessed");
    let short = secrets
        .iter()
        .filter(|secret| secret.value.len() < ADVISED_BYTES);
    short
        .map(|secret| {
            format!(
                "the secret '{}' {problem}; `ticketingd secret` creates a better one",
                secret.name
            )
        })
        .collect()
}

/// Return a file's secrets, of which there is at least one.
pub fn read(path: &Path) -> Checked<Vec<Secret>> {
    Ok(parse(&lines::read(path)?)?)
}

/// Return the bearer token that a file contains.
pub fn read_token(path: &Path) -> Checked<Secret> {
    let content = lines::read(path)?;
    let entries = entries(&content)?;
    if let Some((number, _)) = entries.get(1) {
        return Err(wrong!(
            "line {number}: the file must contain only one token"
        ));
    }
    // A token has no white space, so any around it can't belong to it.
    let (number, entry) = entries[0];
    match parse_entry(entry.trim_ascii(), number, true) {
        Ok(("default", token)) if fits_header(&token.value) => Ok(token),
        Ok(_) => Err(wrong!("line {number}: this is not a valid token")),
        Err(why) => Err(wrong!(
            "line {number}: {}",
            why.replace("NAME:", "default:")
        )),
    }
}

/// Whether a secret is long enough to be a bearer token, and an HTTP header can carry it.
pub fn fits_header(value: &[u8]) -> bool {
    value.len() >= ADVISED_BYTES && value.iter().all(u8::is_ascii_graphic)
}

/// Return the lines that are neither blank nor comments, of which there is at least one.
fn entries(content: &[u8]) -> Parsed<Vec<(usize, &str)>> {
    let entries: Vec<_> = lines::split(content)?
        .into_iter()
        .filter(|(_, line)| is_entry(line))
        .map(|(number, line)| (number, line.trim_start_matches(' ')))
        .collect();
    if entries.is_empty() {
        return Err("it contains no secret".into());
    }
    Ok(entries)
}

pub fn parse(content: &[u8]) -> Parsed<Vec<Secret>> {
    let entries = entries(content)?;
    let mut names = HashSet::new();
    let secrets = entries.iter().map(|&(number, entry)| {
        let twice =
            "an earlier line has the same name (a secret without a name is called `default`)";
        parse_entry(entry, number, entries.len() == 1)
            .and_then(|(name, secret)| {
                names
                    .insert(name)
                    .then_some(secret)
                    .ok_or_else(|| twice.into())
            })
            .map_err(|why| format!("line {number}: {why}"))
    });
    secrets.collect()
}

/// Whether a line is neither blank nor a comment.
fn is_entry(line: &str) -> bool {
    let text = line.trim_start_matches([' ', '\t']);
    let is_comment = text.starts_with('#') && text.contains([' ', '\t']);
    !is_comment && !text.trim_start_matches('#').is_empty()
}

/// Return an entry's name as it is written, and its secret.
fn parse_entry(entry: &str, number: usize, is_alone: bool) -> Parsed<(&str, Secret)> {
    let (word, rest) = cut(entry, &[' ']);
    let exact = word.strip_suffix(":exact");
    let (name, value) = match (exact, rest) {
        (Some(name), _) => (name, rest.unwrap_or_default()),
        (None, Some(value)) => (word, value),
        (None, None) => ("default", entry),
    };
    if let (None, Some(why)) = (exact, ambiguity(entry, value, is_alone)) {
        return Err(format!("{why}{EXACT_HINT}"));
    }
    if !is_name(name) {
        return Err(
            "the part before the space must be a name of 1 to 32 characters (A-Z a-z 0-9 . _ -)"
                .into(),
        );
    }
    let mut secret = Secret::new(name, value.as_bytes())?;
    if exact.is_none() && rest.is_some() {
        // In `hunter2 for production`, the first word is the secret, and the rest is a note.
        let may_be_note = value.len() < ADVISED_BYTES || value.contains(' ');
        let is_long = name.len() >= ADVISED_BYTES;
        if may_be_note && is_long {
            let why =
                "the first word could be a name or the secret; write `name secret`, without a note";
            return Err(format!("{why}{EXACT_HINT}"));
        }
        if may_be_note || (is_long && !is_readable(&secret.name)) {
            secret.name = format!("line-{number}");
        }
    }
    Ok((name, secret))
}

/// Return the reason why an entry could mean two secrets, if there is one.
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

/// Whether a name consists of words and short numbers, unlike a random secret.
fn is_readable(name: &str) -> bool {
    let is_part = |part: &str| {
        let all = |text: &str, most: usize, fits: fn(&u8) -> bool| {
            (1..=most).contains(&text.len()) && text.as_bytes().iter().all(fits)
        };
        let after =
            |first: fn(&char) -> bool| part.strip_prefix(|letter| first(&letter)).unwrap_or(part);
        all(after(char::is_ascii_uppercase), 15, u8::is_ascii_lowercase)
            || all(part, 15, u8::is_ascii_uppercase)
            || all(after(char::is_ascii_lowercase), 8, u8::is_ascii_digit)
    };
    name.split_terminator(['.', '_', '-']).all(is_part)
}

#[cfg(test)]
mod tests {
    use super::lines::cases::{self, unhex};

    #[test]
    fn the_shared_secret_files() {
        for case in cases::read("secret-files.txt") {
            let fields: Vec<&str> = case.iter().map(String::as_str).collect();
            let outcome = super::parse(&unhex(fields[1])).map(|secrets| secrets[0].value.clone());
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
            assert!(
                cases::says(&why, fields[3], wording) && !why.contains("0123"),
                "{}: {why}",
                fields[0]
            );
        }
    }
}
