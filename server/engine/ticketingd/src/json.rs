//! Writes JSON with the spacing of Python's `json.dumps`. Each function returns a complete value.

use std::fmt::{Display, Write};

/// The names and values of an object.
pub type Fields = Vec<(&'static str, String)>;

pub fn text(text: &str) -> String {
    let mut quoted = String::from('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => quoted.extend(['\\', letter]),
            ..' ' => _ = write!(quoted, "\\u{:04x}", u32::from(letter)),
            _ => quoted.push(letter),
        }
    }
    quoted + "\""
}

/// `value` is a number, a boolean or JSON.
pub fn or_null(value: Option<impl Display>) -> String {
    value.map_or("null".into(), |value| value.to_string())
}

pub fn list(items: impl IntoIterator<Item = String>) -> String {
    format!("[{}]", Vec::from_iter(items).join(", "))
}

/// The names need no escaping.
pub fn object<'a>(fields: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let mut object = String::from('{');
    for (name, value) in fields {
        _ = write!(object, "{}\"{name}\": {value}", if object.len() > 1 { ", " } else { "" });
    }
    object + "}"
}
