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
            .all(|it| it.is_ascii_alphanumeric() || it == b'_');
        self.value
            .as_deref()
            .filter(|_| is_name && self.name.starts_with(|it: char| !it.is_ascii_digit()))
    }
}

pub fn statements(file: &str) -> Vec<Statement<'_>> {
    let (mut found, mut rest, mut line, mut follows_backslash) = (Vec::new(), file, 1, false);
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

pub fn line_ends(text: &str) -> usize {
    text.matches(LINE_ENDS).count() - text.matches("\r\n").count()
}

/// Return the variables that a service gets. A later line overrides an earlier one.
pub fn variables(file: &str) -> BTreeMap<&str, String> {
    statements(file)
        .iter()
        .filter_map(|it| Some((it.name, it.assigned()?.to_owned())))
        .collect()
}

/// A value is any number of quoted parts, and then a bare part, in which quotes mean nothing.
fn take_value(rest: &mut &str) -> String {
    let mut value = String::new();
    loop {
        *rest = rest.trim_start_matches(BLANKS);
        let Some(quote) = take(rest, |it| it == '"' || it == '\'') else {
            return value + &take_bare(rest);
        };
        while let Some(letter) = take(rest, |_| true).filter(|&it| it != quote) {
            if (quote, letter) != ('"', '\\') {
                value.push(letter);
            } else if take(rest, |it| it == '\n').is_none() && !rest.is_empty() {
                value.push(take(rest, |it| "\"\\`$".contains(it)).unwrap_or('\\'));
            }
        }
    }
}

fn take_bare(rest: &mut &str) -> String {
    let mut value = String::new();
    loop {
        let plain;
        (plain, *rest) = rest.split_at(rest.find(['\\', '\n', '\r']).unwrap_or(rest.len()));
        if take(rest, |it| it == '\\').is_none() {
            return value + plain.trim_end_matches(BLANKS);
        }
        value += plain;
        value.extend(take(rest, |_| true).filter(|it| !LINE_ENDS.contains(it)));
    }
}

fn take(rest: &mut &str, is_wanted: impl Fn(char) -> bool) -> Option<char> {
    let letter = rest.chars().next().filter(|&it| is_wanted(it))?;
    *rest = &rest[letter.len_utf8()..];
    Some(letter)
}
