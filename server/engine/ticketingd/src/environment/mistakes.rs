//! Finds the lines of a settings file that won't take effect as they are written.

use std::collections::BTreeMap;

use super::reader::{LINE_ENDS, Statement, statements};
use crate::settings::as_written::{is_wrapped, trimmed};
use crate::settings::sources::all_variables;
use crate::settings::variables_gen::OTHER_VARIABLES;

const PREFIX: &str = "TICKETING_";
const BACKUP_VARIABLES: [&str; 2] = ["BACKUP_DIR", "BACKUP_KEEP"];
const TYPOS_MAX: usize = 2;

pub struct Mistake {
    /// The line's number, and what is wrong. It has no value from the file, because that may be a
    /// secret.
    pub text: String,
    /// The variable that the line was meant to set, and may leave unset.
    pub lost: Option<String>,
}

impl Mistake {
    fn new(line: usize, problem: &str) -> Self {
        Mistake {
            text: format!("line {line}: {problem}"),
            lost: None,
        }
    }

    fn losing(line: usize, name: &str, problem: &str) -> Self {
        Mistake {
            lost: Some(name.into()),
            ..Mistake::new(line, &format!("{name} {problem}"))
        }
    }
}

pub fn find(file: &str) -> Vec<Mistake> {
    let known = Vec::from_iter(all_variables().chain(BACKUP_VARIABLES.map(String::from)));
    let all = statements(file);
    let with_value = all.iter().filter(|statement| statement.value.is_some());
    let last: BTreeMap<_, _> = with_value.map(|it| (it.name, it)).collect();
    let mut found = Vec::new();
    for (at, statement) in all.iter().enumerate() {
        found.extend(cut_in_two(statement, all.get(at + 1), &known).or_else(|| {
            match statement.assigned() {
                None => dropped(statement, &known),
                // The admin commands and the clients may share the file.
                Some(value)
                    if known.iter().any(|name| name == statement.name)
                        || OTHER_VARIABLES.contains(&statement.name) =>
                {
                    altered(statement, value, all.get(at + 1), last[statement.name])
                }
                Some(_) => misnamed(statement, &known),
            }
        }));
        found.extend(swallowed(statement, &known));
    }
    found.extend(commented_data_dir(file, &all));
    found
}

/// The directory in that line may have tickets from before a run in memory, so the operator must
/// choose.
fn commented_data_dir(file: &str, all: &[Statement]) -> Option<Mistake> {
    const NAME: &str = "TICKETING_DATA_DIR";
    let is_set = all.iter().any(|statement| {
        statement.name == NAME && statement.assigned().is_some_and(|value| !value.is_empty())
    });
    let is_commented = |line: &str| {
        let name = line.split_once('=').map(|(name, _)| name.trim());
        name.is_some_and(|name| {
            name != NAME && name.trim_start_matches(['#', ';', ' ', '\t']) == NAME
        })
    };
    let at = file
        .replace("\r\n", "\n")
        .split(LINE_ENDS)
        .position(is_commented)
        .filter(|_| !is_set)?;
    let problem = format!(
        "is not set, because this line is a comment; name the directory that the server last \
         used, or write {NAME}=off if it has been running in memory"
    );
    Some(Mistake::losing(at + 1, NAME, &problem))
}

/// Find a name that has an `=` or a line break inside it.
fn cut_in_two(
    statement: &Statement,
    next: Option<&Statement>,
    known: &[String],
) -> Option<Mistake> {
    let end = match &statement.value {
        Some(value) => value.split_once('=')?.0,
        None => next?.name,
    };
    let parts = [statement.name, end];
    let meant = misspelled(&parts.concat(), known).filter(|name| !parts.contains(name))?;
    Some(Mistake::losing(
        statement.line,
        meant,
        "is not set, because its name is misspelled or cut in two",
    ))
}

fn dropped(statement: &Statement, known: &[String]) -> Option<Mistake> {
    let &Statement { line, name, .. } = statement;
    let visible = trimmed(name);
    if visible.is_empty() || visible.starts_with(['#', ';']) {
        return None;
    }
    let Some(meant) = misspelled(name, known)
        .or_else(|| mentioned(name, known))
        .filter(|_| !visible.starts_with("//"))
    else {
        // The line may hold the value of the data directory or of a secret, so don't suggest making
        // it a comment.
        return Some(Mistake::new(
            line,
            "systemd ignores this line, because it isn't NAME=value",
        ));
    };
    let advice = match name.is_ascii() {
        true => format!("begin it with exactly {meant}="),
        false => {
            "save the file without a byte order mark, and type the name and its = again".into()
        }
    };
    Some(Mistake::losing(
        line,
        meant,
        &format!("is not set, because systemd ignores this line; {advice}"),
    ))
}

fn misnamed(&Statement { line, name, .. }: &Statement, known: &[String]) -> Option<Mistake> {
    if let Some(meant) = misspelled(name, known) {
        return Some(Mistake::losing(
            line,
            meant,
            "is not set, because its name is misspelled",
        ));
    }
    // A name such as OLD_TICKETING_ACCESS_FILE may be a way to turn a line off.
    let problem = match mentioned(name, known) {
        Some(meant) => format!("the name is not a setting; did you mean {meant}?"),
        None if !name.to_uppercase().starts_with(PREFIX) => return None,
        None if name
            .bytes()
            .all(|byte| byte.is_ascii_uppercase() || byte == b'_') =>
        {
            format!("{name} is not a setting")
        }
        None => "the name is not a setting".into(),
    };
    Some(Mistake::new(line, &problem))
}

/// Check a statement whose name is right. `last` is the last one that sets this name.
fn altered(
    statement: &Statement,
    value: &str,
    next: Option<&Statement>,
    last: &Statement,
) -> Option<Mistake> {
    let &Statement {
        line, name, text, ..
    } = statement;
    if statement.follows_backslash {
        return Some(Mistake::losing(
            line,
            name,
            "is ignored before systemd 254; remove the backslash above it",
        ));
    }
    if value.is_empty() && next.is_some_and(|next| next.line == line + 1 && next.value.is_none()) {
        return Some(Mistake::losing(
            line,
            name,
            "is empty; write its value on the same line",
        ));
    }
    let problem = if last.assigned() != Some(value) {
        format!(
            "has no effect here, because line {} sets it again",
            last.line
        )
    } else if value.contains(LINE_ENDS)
        || text
            .lines()
            .skip(1)
            .any(|line| line.trim_start().starts_with('#'))
    {
        "continues on the next line, because of an open quote or a backslash".into()
    } else if !name.ends_with("_SECRET") && (has_strays(value) || is_wrapped(text)) {
        "has a comment, a quote or punctuation that becomes part of its value".into()
    } else {
        return None;
    };
    Some(Mistake::new(line, &format!("{name} {problem}")))
}

fn has_strays(value: &str) -> bool {
    let is_stray = |letter| "\"'`“”‘’;=".contains(letter);
    value.starts_with(is_stray) || value.ends_with(is_stray) || value.ends_with(',')
}

/// Find the settings that have become part of another line's value.
fn swallowed(statement: &Statement, known: &[String]) -> Vec<Mistake> {
    let problem = format!(
        "is not set, because it is part of the value in line {}",
        statement.line
    );
    let mut found = Vec::new();
    let text = statement.text.replace("\r\n", "\n");
    for (line, own_line) in (statement.line..).zip(text.split(LINE_ENDS)) {
        if own_line.starts_with(';') {
            continue;
        }
        let before_comment = own_line.split('#').next().unwrap_or_default();
        let own_signs = usize::from(line == statement.line);
        for (at, _) in before_comment.match_indices('=').skip(own_signs) {
            let before = own_line[..at].trim_end();
            let name = known.iter().find(|name| before.ends_with(*name));
            found.extend(name.map(|name| Mistake::losing(line, name, &problem)));
        }
    }
    found
}

/// Return the variable that a name stands for, apart from its case, its punctuation, and its prefix
/// or a few typos.
fn misspelled<'a>(name: &str, known: &'a [String]) -> Option<&'a str> {
    let written = letters(name);
    let typos = |variable: &str| match variable.strip_prefix(PREFIX) {
        Some(short) if letters(short) == written => 0,
        _ if written.len() > variable.len() + TYPOS_MAX => usize::MAX,
        _ => strsim::osa_distance(&letters(variable), &written),
    };
    known
        .iter()
        .map(String::as_str)
        .min_by_key(|variable| typos(variable))
        .filter(|variable| typos(variable) <= TYPOS_MAX)
}

/// Return the variable whose name stands in a text.
fn mentioned<'a>(text: &str, known: &'a [String]) -> Option<&'a str> {
    let mut words = text
        .split([' ', '\t', ':'])
        .filter(|word| word.contains(['_', '-']) && !word.contains('/'));
    let whole = || {
        known
            .iter()
            .map(String::as_str)
            .filter(|variable| text.contains(variable))
            .max_by_key(|variable| variable.len())
    };
    words
        .find_map(|word| misspelled(word, known))
        .or_else(whole)
}

fn letters(name: &str) -> String {
    name.chars()
        .filter(char::is_ascii_alphanumeric)
        .map(|letter| letter.to_ascii_uppercase())
        .collect()
}
