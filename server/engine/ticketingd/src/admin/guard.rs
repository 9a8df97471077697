//! Authenticates callers, and knows the names by which a request may address this server.

use std::net::IpAddr;

use ring::hmac;
use ticketing_node::dispatcher::Secret;

use super::{Code, Refusal};

pub struct Guard {
    /// Secrets are compared by their MACs, which takes constant time and doesn't reveal their
    /// length.
    key: hmac::Key,
    secrets: Vec<(String, hmac::Tag)>,
    /// The names in lower case that are known, apart from `localhost`.
    pub host_names: Vec<String>,
}

impl Guard {
    /// Require one of these secrets. If there are none, allow all calls.
    pub fn new(secrets: &[Secret], machine_name: &str) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &[]);
        let mut guard = Guard {
            key,
            secrets: Vec::new(),
            host_names: vec![machine_name.to_ascii_lowercase()],
        };
        guard.replace(secrets);
        guard
    }

    pub fn replace(&mut self, secrets: &[Secret]) {
        self.secrets = secrets
            .iter()
            .map(|secret| (secret.name.clone(), hmac::sign(&self.key, &secret.value)))
            .collect();
    }

    /// Check the `Authorization` header. Return the name of its secret, or None if no secret is
    /// needed.
    pub fn admit(&self, authorization: Option<&[u8]>) -> Result<Option<&str>, Refusal> {
        if self.secrets.is_empty() {
            return Ok(None);
        }
        let Some(given) = authorization.and_then(bearer) else {
            return Err(Code::Unauthenticated.because(
                "this server requires a secret for administration; try: --secret-file FILE, \
                 TICKETING_ADMIN_SECRET_FILE or TICKETING_ADMIN_SECRET",
            ));
        };
        match self
            .secrets
            .iter()
            .rfind(|(_, tag)| hmac::verify(&self.key, given, tag.as_ref()).is_ok())
        {
            Some((name, _)) => Ok(Some(name)),
            None => Err(Code::Unauthenticated
                .because("wrong secret; compare it with the server's --admin-secret-file")),
        }
    }

    /// Whether a `Host` header has `localhost`, one of `host_names` or an IP address.
    pub fn is_known_host(&self, header: &[u8]) -> bool {
        let header = String::from_utf8_lossy(header).trim().to_ascii_lowercase();
        let name = match header.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
            _ => &header,
        };
        match name
            .strip_prefix('[')
            .and_then(|name| name.strip_suffix(']'))
        {
            Some(address) => address.parse::<IpAddr>().is_ok(),
            None if name.contains(':') => false,
            None => {
                let mut known = self
                    .host_names
                    .iter()
                    .map(String::as_str)
                    .chain(["localhost"]);
                known.any(|known| known == name.trim_end_matches('.'))
                    || name.parse::<IpAddr>().is_ok()
            }
        }
    }
}

fn bearer(authorization: &[u8]) -> Option<&[u8]> {
    let mut words = authorization.splitn(2, |&byte| byte == b' ');
    words
        .next()?
        .eq_ignore_ascii_case(b"bearer")
        .then(|| words.next().unwrap_or_default().trim_ascii())
}
