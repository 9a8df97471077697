//! Deals with quotes, comments and variables that a shell would have removed or expanded.

use std::ops::Range;
use std::path::Path;

const PATH_BYTES_MAX: usize = 4_096;

/// Return a text without the white space and byte order marks around it.
pub fn trimmed(text: &str) -> &str {
    text.trim_matches(|letter: char| {
        letter.is_whitespace() || letter == '\u{feff}' || letter == '\u{200b}'
    })
}

/// Return a variable's name without the byte order mark, spaces or `export` that an env file may
/// have left in it.
pub fn variable_name(written: &str) -> &str {
    trimmed(trimmed(written).trim_start_matches("export "))
}

pub fn is_quoted(text: &str) -> bool {
    text.len() > 1
        && ['"', '\'']
            .iter()
            .any(|&quote| text.starts_with(quote) && text.ends_with(quote))
}

/// Whether a value has quotes or a comment, which a shell would drop but Docker passes on.
pub fn is_wrapped(text: &str) -> bool {
    let last_slash = text.rfind('/');
    let starts_comment = |(at, _)| {
        let before = &text[..at];
        let after = &text[at + 1..];
        before.ends_with(char::is_whitespace)
            && (after.starts_with(char::is_whitespace) || last_slash < Some(at))
    };
    is_quoted(text) || text.match_indices('#').any(starts_comment)
}

/// Return an error if a path has a `~` or `$NAME` that was meant for a shell.
///
/// A name that exists is taken literally. So is the last name, which may be that of a new file,
/// unless the whole path is `~` or `$NAME`.
pub fn check_expanded(path: &str) -> Result<(), String> {
    if path.len() > PATH_BYTES_MAX {
        return Ok(()); // The system refuses it.
    }
    let is_unexpanded = |word: &Range<usize>| match path[word.end..].find('/') {
        Some(slash) => Path::new(&path[..word.end + slash])
            .symlink_metadata()
            .is_err(),
        None => word.len() == path.len() && Path::new(path).symlink_metadata().is_err(),
    };
    let Some(word) = shell_words(path).find(is_unexpanded) else {
        return Ok(());
    };
    let advice = expanded(path).map_or("write the full path".into(), |real| {
        format!("the real path is {real:?}")
    });
    Err(format!(
        "nothing expanded {} in {path:?}; {advice}",
        &path[word]
    ))
}

/// Find a leading `~`, and each `$NAME` or `${NAME}`.
fn shell_words(path: &str) -> impl Iterator<Item = Range<usize>> {
    let variables = path.match_indices('$').filter_map(|(at, _)| {
        let braces = usize::from(path[at + 1..].starts_with('{'));
        let name = &path[at + 1 + braces..];
        let rest =
            name.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric() || letter == '_');
        let is_name =
            name.starts_with(|letter: char| letter.is_ascii_alphabetic() || letter == '_');
        (is_name && (braces == 0 || rest.starts_with('}')))
            .then(|| at..path.len() - rest.len() + braces)
    });
    (path == "~" || path.starts_with("~/"))
        .then_some(0..1)
        .into_iter()
        .chain(variables)
}

/// Return a path as a shell would expand it, if that is known.
fn expanded(path: &str) -> Option<String> {
    let mut real = String::new();
    let mut done = 0;
    for word in shell_words(path) {
        let name = path[word.clone()]
            .trim_matches(['$', '{', '}'])
            .replace('~', "HOME");
        // A variable that doesn't name a directory may hold a secret.
        let folder = std::env::var(name)
            .ok()
            .filter(|value| Path::new(value).is_dir())?;
        real = real + &path[done..word.start] + &folder;
        done = word.end;
    }
    Some(real + &path[done..])
}

/// Return the shell word that started this program, which may not be on the PATH.
pub fn program() -> String {
    std::env::args_os()
        .next()
        .map_or("ticketingd".into(), |word| for_shell(word.as_ref()))
}

/// Return a path as one word for a shell.
pub fn for_shell(path: &std::path::Path) -> String {
    let text = path.to_string_lossy();
    if !text.is_empty()
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "@%+=:,./-_".contains(letter))
    {
        return text.into();
    }
    format!("'{}'", text.replace('\'', r#"'"'"'"#))
}
