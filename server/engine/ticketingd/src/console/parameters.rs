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

pub fn from_hex(digits: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let byte = |pair: &[u8]| Some((digit(pair[0])? << 4 | digit(*pair.get(1)?)?) as u8);
    digits.as_bytes().chunks(2).map(byte).collect()
}
