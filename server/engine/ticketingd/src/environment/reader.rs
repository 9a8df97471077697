//! Splits a settings file as systemd does for `EnvironmentFile=`.

use std::collections::BTreeMap;

const BLANKS: [char; 2] = [' ', '\t'];
pub const LINE_ENDS: [char; 2] = ['\n', '\r'];

/// A line that is neither empty nor a comment, with the lines that continue it.
pub struct Statement<'a> {
    pub line: usize,
    pub text: &'a str,
    /// What stands before the `=`, or the whole line if there is none.
    pub name: &'a str,
    pub value: Option<String>,
    /// Whether the line before is a comment that ends with a backslash.
    pub follows_backslash: bool,
}

impl Statement<'_> {
    /// Return the value, unless systemd drops the statement.
    pub fn assigned(&self) -> Option<&str> {
        let is_name = self
            .name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        self.value.as_deref().filter(|_| {
            is_name
                && self
                    .name
                    .starts_with(|letter: char| !letter.is_ascii_digit())
        })
    }
}

pub fn statements(file: &str) -> Vec<Statement<'_>> {
    let mut found = Vec::new();
    let mut rest = file;
    let mut line = 1;
    let mut follows_backslash = false;
    while !rest.is_empty() {
        let start = rest.trim_start_matches(BLANKS);
        let first;
        (first, rest) = start.split_at(start.find(LINE_ENDS).unwrap_or(start.len()));
        let is_comment = first.is_empty() || first.starts_with(['#', ';']);
        if !is_comment {
            let sign = first
                .match_indices('=')
                .map(|(at, _)| at)
                .find(|&at| at > 0);
            let value = sign.map(|at| {
                rest = &start[at + 1..];
                take_value(&mut rest)
            });
            let name = first[..sign.unwrap_or(first.len())].trim_end_matches(BLANKS);
            found.push(Statement {
                line,
                text: &start[..start.len() - rest.len()],
                name,
                value,
                follows_backslash,
            });
        }
        follows_backslash = is_comment && first.ends_with('\\') && rest.starts_with('\n');
        rest = rest
            .strip_prefix("\r\n")
            .or(rest.get(1..))
            .unwrap_or_default();
        line += line_ends(&start[..start.len() - rest.len()]);
    }
    found
}

fn line_ends(text: &str) -> usize {
    text.matches(LINE_ENDS).count() - text.matches("\r\n").count()
}

/// Return the variables that a service gets. A later line overrides an earlier one.
pub fn variables(file: &str) -> BTreeMap<&str, String> {
    statements(file)
        .iter()
        .filter_map(|statement| Some((statement.name, statement.assigned()?.to_owned())))
        .collect()
}

/// A value is any number of quoted parts, and then a bare part, in which quotes mean nothing.
fn take_value(rest: &mut &str) -> String {
    let mut value = String::new();
    loop {
        *rest = rest.trim_start_matches(BLANKS);
        let Some(quote) = take(rest, |letter| letter == '"' || letter == '\'') else {
            return value + &take_bare(rest);
        };
        while let Some(letter) = take(rest, |_| true).filter(|&letter| letter != quote) {
            if (quote, letter) != ('"', '\\') {
                value.push(letter);
            } else if take(rest, |letter| letter == '\n').is_none() && !rest.is_empty() {
                value.push(take(rest, |letter| "\"\\`$".contains(letter)).unwrap_or('\\'));
            }
        }
    }
}

fn take_bare(rest: &mut &str) -> String {
    let mut value = String::new();
    loop {
        let plain;
        (plain, *rest) = rest.split_at(rest.find(['\\', '\n', '\r']).unwrap_or(rest.len()));
        if take(rest, |letter| letter == '\\').is_none() {
            return value + plain.trim_end_matches(BLANKS);
        }
        value += plain;
        value.extend(take(rest, |_| true).filter(|letter| !LINE_ENDS.contains(letter)));
    }
}

fn take(rest: &mut &str, is_wanted: impl Fn(char) -> bool) -> Option<char> {
    let letter = rest.chars().next().filter(|&letter| is_wanted(letter))?;
    *rest = &rest[letter.len_utf8()..];
    Some(letter)
}
