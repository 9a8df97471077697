//! Parses the values of flags and arguments.

use std::ffi::OsStr;
use std::path::{Component, Path, PathBuf};

use ticketing_node::logger::unescape;
use ticketing_table::constants_gen::KEY_BYTES_MAX;

use super::error::{Error, Exit};
use super::text::{quoted, shell_word};
use super::token_lead::TOKENS_ABOVE_MAX;
use crate::settings::as_written::{check_expanded, is_quoted, trimmed};
use crate::settings::table::Kind;

const DURATION: &str = "a duration with its unit (ms, s, m, h, d)";

#[derive(Default)]
pub struct Options {
    pub address: Option<String>,
    pub secret_file: Option<PathBuf>,
    pub tls: bool,
    pub tls_ca: Option<PathBuf>,
    pub tls_cert: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
    pub tls_name: Option<String>,
    pub timeout_ms: Option<u64>,
    pub json: bool,
    /// A key or a prefix. It is empty if none was given.
    pub key: Vec<u8>,
    pub token: u64,
    pub limit: Option<u64>,
    pub all: bool,
    pub stuck: bool,
    pub after: u64,
    pub yes: bool,
    pub to: Option<u32>,
    pub reason: String,
    /// None is standard input or output.
    pub backup: Option<PathBuf>,
    pub data_dir: PathBuf,
    pub restart_grace_ms: Option<u64>,
    pub tokens_above: u64,
    pub slot: u8,
    pub slots: Option<usize>,
}

impl Options {
    /// Take the value of a word in `commands`. The error says what the value must be.
    pub fn set(&mut self, name: &str, value: &OsStr) -> Result<(), String> {
        let token = || {
            number(
                value,
                Kind::Count(0, u64::MAX),
                "a whole number from 0 to 2^64 - 1",
            )
        };
        let slot = || number(value, Kind::Count(0, 4), "a slot from 0 to 4").map(|slot| slot as u8);
        let text = || {
            value
                .to_str()
                .map(|text| trimmed(text).to_owned())
                .ok_or_else(|| must_be("valid UTF-8", value, ""))
        };
        match name {
            "--address" => self.address = Some(text()?),
            "--secret-file" => self.secret_file = Some(path(value)?),
            "--tls" => self.tls = true,
            "--tls-ca" => self.tls_ca = Some(path(value)?),
            "--tls-cert" => self.tls_cert = Some(path(value)?),
            "--tls-key" => self.tls_key = Some(path(value)?),
            "--tls-name" => self.tls_name = Some(text()?),
            "--timeout" => {
                self.timeout_ms = Some(number(value, Kind::Duration(1, u64::MAX), DURATION)?)
            }
            "--json" => self.json = true,
            "--key" | "KEY" => {
                self.key = key(value, &format!("a key of 1 to {KEY_BYTES_MAX} bytes"))?
            }
            "PREFIX" => {
                self.key = key(
                    value,
                    &format!("the first 1 to {KEY_BYTES_MAX} bytes of a key"),
                )?
            }
            "TOKEN" => self.token = token()?,
            "--limit" => {
                self.limit = Some(number(
                    value,
                    Kind::Count(1, 1_000_000),
                    "a whole number from 1 to 1,000,000",
                )?);
            }
            "--stuck" => self.stuck = true,
            "--all" => self.all = true,
            "--after" => self.after = token()?,
            "--yes" => self.yes = true,
            "--to" => self.to = Some(slot()?.into()),
            "--reason" => self.reason = text()?,
            "--snapshot" | "FILE" if text().is_ok_and(|text| text == "-") => self.backup = None,
            "--snapshot" | "FILE" => self.backup = Some(path(value)?),
            "--data-dir" => self.data_dir = path(value)?,
            "--restart-grace" => {
                self.restart_grace_ms = Some(number(
                    value,
                    Kind::Duration(0, u64::MAX),
                    &format!("{DURATION}, or 0"),
                )?);
            }
            "--tokens-above" => {
                let takes = "a token from 0 to 9,000,000,000,000,000,000";
                self.tokens_above = number(value, Kind::Count(0, TOKENS_ABOVE_MAX), takes)?;
            }
            "--slot" => self.slot = slot()?,
            "--slots" => {
                self.slots = Some(
                    [1, 3, 5][number(value, Kind::Choice(&["1", "3", "5"]), "1, 3 or 5")? as usize],
                );
            }
            _ => unreachable!("{name} has no field"),
        }
        Ok(())
    }
}

fn must_be(takes: &str, value: &OsStr, reason: &str) -> String {
    format!("must be {takes} (got {}{reason})", quoted(value))
}

fn number(value: &OsStr, kind: Kind, takes: &str) -> Result<u64, String> {
    let text = value.to_str().map_or("", trimmed);
    kind.number(text).ok_or_else(|| {
        let meant = guesses(unwrapped(text))
            .into_iter()
            .find(|guess| kind.number(guess).is_some());
        must_be(takes, value, "")
            + &meant.map_or(String::new(), |meant| format!("; did you mean {meant}?"))
    })
}

/// Return what an invalid number or duration may have been meant to be.
fn guesses(text: &str) -> Vec<String> {
    let is_number = |text: &str| {
        text.chars()
            .all(|letter| letter.is_ascii_digit() || ".,".contains(letter))
    };
    // A lone `M` may mean months.
    let lower = if text
        .strip_suffix('M')
        .is_some_and(|number| is_number(number.trim()))
    {
        text
    } else {
        &text.to_lowercase()
    };
    let groups = Vec::from_iter(text.split([',', '.', ' ']));
    let has_thousands = groups[0].len() <= 3 && groups[1..].iter().all(|group| group.len() == 3);
    let has_decimals =
        |(_, rest): (&str, &str)| rest.bytes().take_while(u8::is_ascii_digit).count() < 3;
    let guesses = [
        Some(lower.into()),
        lower
            .split_once(',')
            .is_some_and(has_decimals)
            .then(|| lower.replace(',', ".")),
        has_thousands.then(|| groups.concat()),
        is_number(text).then(|| format!("{text}s")),
    ];
    guesses.into_iter().flatten().collect()
}

/// Remove the quotes and the comment that a shell would drop, but Docker passes on.
fn unwrapped(text: &str) -> &str {
    let mut before_comments = text.match_indices('#').map(|(at, _)| &text[..at]);
    let text = trimmed(
        before_comments
            .find(|before| before.ends_with(char::is_whitespace))
            .unwrap_or(text),
    );
    if is_quoted(text) {
        trimmed(&text[1..text.len() - 1])
    } else {
        text
    }
}

fn key(value: &OsStr, takes: &str) -> Result<Vec<u8>, String> {
    match unescape(value.as_encoded_bytes()) {
        key if (1..=KEY_BYTES_MAX).contains(&key.len()) => Ok(key),
        key => Err(must_be(
            &format!(r"{takes}, escaped with \xNN as in tables"),
            value,
            &format!(": {} bytes", key.len()),
        )),
    }
}

pub fn path(value: &OsStr) -> Result<PathBuf, String> {
    let written = value.to_str().map_or(value, |text| trimmed(text).as_ref());
    if written.is_empty() {
        return Err(must_be("a path", value, ""));
    }
    check_expanded(&written.to_string_lossy())?;
    let tidy = PathBuf::from_iter(
        Path::new(written)
            .components()
            .filter(|part| *part != Component::CurDir),
    );
    Ok(if tidy.as_os_str().is_empty() {
        ".".into()
    } else {
        tidy
    })
}

/// Refuse a data directory if the data may be in another, whose name still has the padding or
/// quotes of an env file.
pub fn refuse_stray_directory(written: &Path, meant: &Path) -> Result<(), Error> {
    let is_padded = written.to_str().is_some_and(|text| trimmed(text) != text) && written.is_dir();
    let Some(stray) = is_padded
        .then(|| written.into())
        .or_else(|| lookalike(meant))
    else {
        return Ok(());
    };
    let old = shell_word(&stray);
    let new = shell_word(meant);
    let problem = format!(
        "the directory {} may hold live tickets, but the name is {}",
        quoted(&stray),
        quoted(meant)
    );
    Err(Exit::Usage.because(match meant.symlink_metadata() {
        Err(_) => format!("--data-dir: {problem}\n  try: mv {old} {new}"),
        // The stray directory may be inside the other one, so it has to move out first.
        Ok(_) => format!(
            "--data-dir: {problem}, which exists too. Keep the one that the server used last; \
             this command keeps the first\n  try: mv {old} {new}.moved && mv {new} {new}.unused \
             && mv {new}.moved {new}"
        ),
    }))
}

fn lookalike(meant: &Path) -> Option<PathBuf> {
    if meant.is_dir() && meant.read_dir().ok()?.next().is_some() {
        return None;
    }
    let name = meant.file_name()?.to_str()?;
    let siblings = Path::new(".").join(meant.parent()?).read_dir().ok()?;
    let names = siblings
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    let similar = names.filter(|other| other != name && unwrapped(other) == name);
    similar
        .map(|other| meant.with_file_name(other))
        .find(|other| other.is_dir())
}
