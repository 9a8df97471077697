//! Finds a path or a placeholder that was given for a secret, and a secret given for a path. No
//! message shows the value, because it may be a secret.

use std::path::Path;

const HEX_SECRET_BYTES_MIN: usize = 32;
const PRIVATE_KEY_BYTES_MIN: usize = 64;

/// Return an error if a variable for a secret holds a path or a placeholder.
pub fn check_secret(variable: &str, text: &str) -> Result<(), String> {
    let text = unquoted(text);
    let is_name = text.len() < HEX_SECRET_BYTES_MIN && is_plain(text);
    if is_path(text) || is_relative_path(text) || (is_name && Path::new(text).is_file()) {
        return Err(format!(
            "{variable} looks like the path of a file, but must be the secret itself; use \
             {variable}_FILE instead. If it is the secret, write it into a file for that variable"
        ));
    }
    if is_placeholder(text) {
        return Err(format!(
            "{variable} looks like a placeholder that nothing has expanded, which anyone could \
             guess; set it to the secret itself. If it is the secret, write `default:exact SECRET` \
             into a file, and use {variable}_FILE instead"
        ));
    }
    Ok(())
}

/// Return an error if a variable for a file may hold its contents.
pub fn check_file(variable: &str, text: &str) -> Result<(), String> {
    let is_private = variable.ends_with("_SECRET_FILE")
        || variable.ends_with("_TOKEN_FILE")
        || (variable.ends_with("_TLS_KEY") && text.len() >= PRIVATE_KEY_BYTES_MIN);
    let may_be_shown = |path: &str| is_path(path) || Path::new(path).symlink_metadata().is_ok();
    if !is_private || may_be_shown(text) || may_be_shown(unquoted(text)) {
        return Ok(());
    }
    Err(format!(
        "{variable} must be the path of a file, but there is no such file. Its value isn't shown, \
         because it may be the secret itself"
    ))
}

fn unquoted(text: &str) -> &str {
    text.trim_matches([' ', '\t', '\r', '\n', '"', '\''])
}

/// Whether a text lacks the characters of which almost every secret in base64 has one.
fn is_plain(text: &str) -> bool {
    !text.contains(|letter| matches!(letter, 'A'..='Z' | '+' | '='))
}

/// Whether a text is a path such as `secrets/client-secret`.
fn is_relative_path(text: &str) -> bool {
    let fits = |letter| matches!(letter, 'a'..='z' | '0'..='9' | '.' | '_' | '-');
    let is_name = |part: &str| !part.is_empty() && part.chars().all(fits);
    text.contains('/') && text.split('/').all(is_name)
}

/// Whether a text is `${…}`, `$(…)`, `{{…}}` or `$UPPER_CASE`.
fn is_placeholder(text: &str) -> bool {
    let fits = |byte: &u8| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_');
    match text.as_bytes() {
        [b'$', b'{', .., b'}'] | [b'$', b'(', .., b')'] | [b'{', b'{', .., b'}', b'}'] => true,
        [b'$', b'A'..=b'Z' | b'_', rest @ ..] => rest.iter().all(fits),
        _ => false,
    }
}

/// Whether a text begins like a path, and unlike a random secret with a slash.
fn is_path(text: &str) -> bool {
    let is_variable = |name: &str| {
        let fits = |letter| matches!(letter, 'A'..='Z' | '_' | '{' | '}');
        !name.is_empty() && name.chars().all(fits)
    };
    match text.split_once('/') {
        None => false,
        Some(("." | ".." | "~", _)) => true,
        Some(("", rest)) => {
            let folder = rest.split('/').next().unwrap_or_default();
            is_plain(text) || (folder.len() > 2 && Path::new("/").join(folder).is_dir())
        }
        Some((first, _)) => {
            first.strip_prefix('$').is_some_and(is_variable)
                || (is_plain(text) && Path::new(first).is_dir())
        }
    }
}
