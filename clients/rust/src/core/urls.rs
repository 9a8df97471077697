//! Parses URLs and server addresses.

use crate::errors::Error;
use crate::wire::constants_gen::DEFAULT_PORT;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

const URL_FORMS: &str = "ticketing://host:port, ticketing://host:port,host:port, ticketings://host:port (TLS) or ticketing+unix:///path";

/// A server address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Tcp { host: String, port: u16 },
    Unix { path: String },
}

impl Endpoint {
    /// Returns the host, if it has to be looked up.
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Self::Tcp { host, .. } if host.parse::<IpAddr>().is_err() => Some(host),
            _ => None,
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { host, port } if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp { host, port } => write!(f, "{host}:{port}"),
            Self::Unix { path } => write!(f, "unix:{path}"),
        }
    }
}

/// A parsed URL: the endpoints in order, and whether to use TLS.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) tls: bool,
}

impl Target {
    /// Returns the default target, which is used if no URL is configured.
    pub(crate) fn localhost() -> Self {
        Self {
            endpoints: vec![Endpoint::Tcp {
                host: "127.0.0.1".into(),
                port: DEFAULT_PORT as u16,
            }],
            tls: false,
        }
    }

    /// Parses a URL. Error messages include no part of the URL other than its scheme, because even
    /// an invalid URL may contain a password.
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let text = text.trim().trim_start_matches('\u{feff}').trim_start();
        if text.starts_with(['"', '\'', '`', '‘', '’', '“', '”']) {
            return Err(Error::invalid("the URL is in quotes: remove them"));
        }
        let Some((scheme, rest)) = split_scheme(text) else {
            return Err(Error::invalid(format!(
                "the URL has no scheme: use {URL_FORMS}"
            )));
        };
        let tls = match &*scheme {
            "ticketing" => false,
            "ticketings" => true,
            "ticketing+unix" => return parse_unix_path(rest),
            other => {
                return Err(Error::invalid(format!(
                    "the URL begins with {other}://: use {URL_FORMS}"
                )));
            }
        };
        if rest.contains('@') {
            return Err(Error::invalid(
                "the URL contains a user or password: pass the secret as option secret or in TICKETING_SECRET",
            ));
        }
        let mut endpoints = Vec::new();
        for (at, part) in rest.split(',').map(str::trim).enumerate() {
            let part = bare_address(part, at + 1, &scheme)?;
            let Some(endpoint) = parse_address(part, Some(DEFAULT_PORT as u16)) else {
                return Err(Error::invalid(format!(
                    "address {} in the URL {}",
                    at + 1,
                    fault_of(part)
                )));
            };
            if !endpoints.contains(&endpoint) {
                endpoints.push(endpoint);
            }
        }
        Ok(Self { endpoints, tls })
    }
}

/// Returns the scheme in lower case, and the text after its `://`.
fn split_scheme(text: &str) -> Option<(String, &str)> {
    let (scheme, rest) = text.split_once("://")?;
    let is_scheme = scheme
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
    is_scheme.then(|| (scheme.to_ascii_lowercase(), rest))
}

/// Returns an address without its repeated scheme and its final slash. `number` counts from 1.
fn bare_address<'a>(part: &'a str, number: usize, scheme: &str) -> Result<&'a str, Error> {
    let address = match split_scheme(part).filter(|_| number > 1) {
        None => part,
        Some((again, address)) if again == scheme => address,
        Some(_) => {
            return Err(Error::invalid(format!(
                "the URL mixes schemes: address {number} must begin with {scheme}:// like the first, or have no scheme"
            )));
        }
    };
    let address = address.strip_suffix('/').unwrap_or(address).trim();
    if address.contains(['/', '?', '#']) {
        return Err(Error::invalid(format!(
            "the URL has a path, a query or a fragment: use {URL_FORMS}"
        )));
    }
    Ok(address)
}

/// Says why an address is invalid, without repeating text that could be a password.
fn fault_of(address: &str) -> &'static str {
    if address.is_empty() {
        "is empty: it must be host:port"
    } else if address.contains(char::is_whitespace) {
        "contains white space: separate addresses with commas"
    } else if address.matches(':').count() > 1 {
        "is not host:port with a port from 1 to 65535 (IPv6 in brackets)"
    } else {
        "is not host:port with a port from 1 to 65535"
    }
}

fn parse_unix_path(rest: &str) -> Result<Target, Error> {
    if let Some(sign @ ('~' | '$')) = rest.chars().next() {
        return Err(Error::invalid(format!(
            "nothing expanded the {sign} in the URL: write the socket's full path"
        )));
    }
    match unescape(rest, |_| true).and_then(|path| String::from_utf8(path).ok()) {
        Some(path) if path.starts_with('/') && path.len() > 1 && !path.contains('\0') => {
            Ok(Target {
                endpoints: vec![Endpoint::Unix { path }],
                tls: false,
            })
        }
        _ => Err(Error::invalid(
            "the URL has no absolute path: use ticketing+unix:///path",
        )),
    }
}

/// Decodes percent-encoded text. The `as_it_is` predicate decides which bytes may appear unescaped.
/// Returns `None` if any other byte is unescaped, or if an escape sequence is incomplete.
pub(crate) fn unescape(text: &str, as_it_is: impl Fn(u8) -> bool) -> Option<Vec<u8>> {
    let mut bytes = text.bytes();
    let mut plain = Vec::with_capacity(text.len());
    while let Some(byte) = bytes.next() {
        if byte == b'%' {
            let mut digit = || {
                bytes
                    .next()
                    .and_then(|digit| char::from(digit).to_digit(16))
            };
            plain.push((digit()? * 16 + digit()?) as u8);
        } else if as_it_is(byte) {
            plain.push(byte);
        } else {
            return None;
        }
    }
    Some(plain)
}

/// Parses `host:port` or `[v6]:port`. The port is required unless `default_port` is given.
pub(crate) fn parse_address(text: &str, default_port: Option<u16>) -> Option<Endpoint> {
    let (host, port) = if let Some(inside) = text.strip_prefix('[') {
        let (host, after) = inside.split_once(']')?;
        host.parse::<Ipv6Addr>().ok()?;
        let port = if after.is_empty() {
            None
        } else {
            Some(after.strip_prefix(':')?)
        };
        (host, port)
    } else {
        let (host, port) = text
            .split_once(':')
            .map_or((text, None), |(host, port)| (host, Some(port)));
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if host.is_empty() || !host.bytes().all(fits) {
            return None;
        }
        (host, port)
    };
    let port = match port {
        None => default_port?,
        Some(digits) if digits.len() <= 5 && digits.bytes().all(|digit| digit.is_ascii_digit()) => {
            digits.parse().ok()?
        }
        Some(_) => return None,
    };
    (port != 0).then(|| Endpoint::Tcp {
        host: host.to_owned(),
        port,
    })
}
