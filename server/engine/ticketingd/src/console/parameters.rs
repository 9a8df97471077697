//! Reads the query string of a request.

use std::str::FromStr;

pub struct Parameters<'a>(pub &'a str);

impl Parameters<'_> {
    /// Return a parameter's last value, or nothing.
    pub fn text(&self, name: &str) -> String {
        form_urlencoded::parse(self.0.as_bytes())
            .filter(|(given, _)| given == name)
            .last()
            .map_or(String::new(), |(_, value)| value.into())
    }

    /// Return None if the parameter is missing or empty.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        let text = self.text(name);
        let number = (!text.is_empty()).then(|| text.trim().parse());
        number
            .transpose()
            .map_err(|_| format!("{name} must be a whole number within range (got {text:?})"))
    }
}

/// Return the bytes of a key. `\xNN` stands for one byte, and everything else for itself.
pub fn unescaped(text: &str) -> Vec<u8> {
    decoded(text, "\\x")
}

pub fn from_hex(digits: &str) -> Option<Vec<u8>> {
    Some(decoded(digits, "")).filter(|bytes| 2 * bytes.len() == digits.len())
}

/// Replace each `mark` that has two hexadecimal digits after it with their byte.
fn decoded(text: &str, mark: &str) -> Vec<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let Some(plain) = rest.split_first() {
        let marked = rest
            .strip_prefix(mark.as_bytes())
            .and_then(<[u8]>::split_first_chunk);
        let escaped = marked.and_then(|(&[high, low], after)| {
            Some(((digit(high)? * 16 + digit(low)?) as u8, after))
        });
        let (byte, after) = escaped.unwrap_or((*plain.0, plain.1));
        bytes.push(byte);
        rest = after;
    }
    bytes
}
