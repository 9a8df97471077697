//! Parses the values of settings.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use ticketing_table::constants_gen::KEY_BYTES_MAX;
use ticketing_table::patterns::KeyPatterns;

use super::table::Kind;

const UNITS: [(u64, &[&str]); 5] = [
    (86_400_000, &["d", "day", "days"]),
    (3_600_000, &["h", "hr", "hrs", "hour", "hours"]),
    (60_000, &["m", "min", "mins", "minute", "minutes"]),
    (1_000, &["s", "sec", "secs", "second", "seconds"]),
    (1, &["ms", "msec", "msecs", "millisecond", "milliseconds"]),
];
pub const MIB: u64 = 1 << 20;
pub const GIB: u64 = 1 << 30;
pub const UNIX_PATH_BYTES_MAX: usize = if cfg!(target_os = "linux") { 107 } else { 103 };

impl Kind {
    /// Describe the allowed values.
    pub fn takes(self) -> String {
        match self {
            Kind::ClientAddresses => "addresses as host:port, [v6]:port or unix:/path".into(),
            Kind::HttpAddresses => "off, or addresses as host:port or [v6]:port".into(),
            Kind::AdminAddresses => {
                "off, or addresses as host:port, [v6]:port or unix:/path".into()
            }
            Kind::PeerAddresses => "addresses as host:port or [v6]:port".into(),
            Kind::OneAddress => "one address as host:port or [v6]:port".into(),
            Kind::Nodes => "3 or 5 nodes as peer_host:port/client_host:port".into(),
            Kind::HostNames => "host names".into(),
            Kind::KeyPatterns => format!(
                "off, or keys of 1 to {KEY_BYTES_MAX} bytes with commas between them, in which * \
                 stands for any text"
            ),
            Kind::File => "the path of a file".into(),
            Kind::Directory => "off, or the path of a directory".into(),
            Kind::Count(low, high) => format!("a whole number from {low} to {high}"),
            Kind::Size => "a size such as 512MiB or 1GiB".into(),
            Kind::Duration(low, high) => {
                let low = show_duration(low);
                let high = show_duration(high);
                format!(
                    "a duration from {low} to {high} with its unit, like 90s, 1.5s, 5min or 1h30m"
                )
            }
            Kind::WholeSeconds(low, high) => {
                format!(
                    "a duration in whole seconds, from {} to {}",
                    show_duration(low),
                    show_duration(high)
                )
            }
            Kind::Choice(words) => format!("one of {}", words.join(", ")),
        }
    }

    /// Return a count, a size in bytes, a duration in milliseconds, or the index of a choice.
    pub fn number(self, text: &str) -> Option<u64> {
        let (low, high, value) = match self {
            Kind::Count(low, high) => (low, high, digits(&text.replace('_', ""))?),
            Kind::Duration(low, high) => (low, high, duration_ms(text)?),
            Kind::WholeSeconds(low, high) => {
                (low, high, duration_ms(text).filter(|ms| ms % 1000 == 0)?)
            }
            Kind::Size => return size_bytes(text),
            Kind::Choice(words) => {
                return words
                    .iter()
                    .position(|&word| word == text)
                    .map(|at| at as u64);
            }
            _ => return None,
        };
        (low..=high).contains(&value).then_some(value)
    }

    pub fn addresses(self, text: &str) -> Option<Vec<Address>> {
        let mut found = Vec::new();
        match self {
            Kind::HttpAddresses | Kind::AdminAddresses if text == "off" => return Some(found),
            Kind::OneAddress => {
                return Some(vec![
                    Address::parse_remote(text).filter(|_| !text.contains(','))?,
                ]);
            }
            _ => {}
        }
        for part in text.split(',') {
            let address = Address::parse(part.trim())
                .filter(|address| self.may_be_unix() || !address.is_unix())?;
            if !found.contains(&address) {
                found.push(address);
            }
        }
        Some(found)
    }

    pub fn may_be_unix(self) -> bool {
        matches!(self, Kind::ClientAddresses | Kind::AdminAddresses)
    }

    /// Whether a repeated flag adds to the value.
    pub fn is_list(self) -> bool {
        use Kind::*;
        matches!(
            self,
            ClientAddresses
                | HttpAddresses
                | AdminAddresses
                | PeerAddresses
                | Nodes
                | HostNames
                | KeyPatterns
        )
    }
}

/// Return why a long path is refused.
pub fn unix_path_limit() -> String {
    format!("the path of a Unix socket can have at most {UNIX_PATH_BYTES_MAX} bytes")
}

/// Return each node's address for other nodes and for clients.
pub fn nodes(text: &str) -> Option<Vec<(Address, Address)>> {
    let node = |part: &str| {
        let (peer, client) = part.trim().split_once('/')?;
        Address::parse_remote(peer).zip(Address::parse_remote(client))
    };
    text.split(',').map(node).collect()
}

/// Return the names in lower case.
pub fn host_names(text: &str) -> Option<Vec<String>> {
    let is_name = |name: &&str| {
        let has_letters = name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
        has_letters && (1..=254).contains(&name.len()) && name.trim_matches(['.', '-']) == *name
    };
    text.split(',')
        .map(|part| {
            Some(part.trim())
                .filter(is_name)
                .map(str::to_ascii_lowercase)
        })
        .collect()
}

pub fn key_patterns(text: &str) -> Option<KeyPatterns> {
    if text == "off" {
        return Some(KeyPatterns::default());
    }
    let patterns = Vec::from_iter(text.split(',').map(|part| part.trim_matches(' ')));
    let is_valid = |pattern: &&str| {
        let has_control = pattern.bytes().any(|byte| byte.is_ascii_control());
        (1..=KEY_BYTES_MAX).contains(&pattern.len()) && !has_control && *pattern != "off"
    };
    patterns
        .iter()
        .all(is_valid)
        .then(|| KeyPatterns::new(&patterns))
}

fn digits(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

/// Parse a duration by the rules in `spec/durations.txt`, and round it up to whole milliseconds.
fn duration_ms(text: &str) -> Option<u64> {
    const SCALE: u128 = 1_000_000_000;
    let mut rest = text.trim();
    let mut units = UNITS.iter();
    let mut total = 0;
    if rest == "0" {
        return Some(0);
    }
    loop {
        let (number, after) =
            rest.split_at(rest.find(|letter: char| !letter.is_ascii_digit() && letter != '.')?);
        let after = after.trim_start();
        let (word, after) = after.split_at(
            after
                .find(|letter: char| !letter.is_ascii_lowercase())
                .unwrap_or(after.len()),
        );
        let (unit_ms, _) = units.find(|(_, words)| words.contains(&word))?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
        if number.is_empty() || whole.len() > 12 || !(1..=9).contains(&fraction.len()) {
            return None;
        }
        total += format!("{whole}{fraction:0<9}").parse::<u128>().ok()? * u128::from(*unit_ms);
        rest = after.trim_start();
        if rest.is_empty() {
            return total.div_ceil(SCALE).try_into().ok();
        }
    }
}

/// Parse a size, and round it down to whole bytes. `1G` is a power of 1000, and `1Gi` one of 1024.
fn size_bytes(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    let (number, unit) = text.split_at(
        text.find(|letter: char| !letter.is_ascii_digit() && letter != '.')
            .unwrap_or(text.len()),
    );
    let unit = unit.trim_start_matches(' ');
    let power = |letter| Some(b"kmgt".iter().position(|&prefix| prefix == letter)? as u32 + 1);
    let unit_bytes = match *unit.strip_suffix('b').unwrap_or(unit).as_bytes() {
        [] => 1,
        [letter] => 1000_u128.pow(power(letter)?),
        [letter, b'i'] => 1024_u128.pow(power(letter)?),
        _ => return None,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if !(1..=15).contains(&whole.len()) || !(1..=9).contains(&fraction.len()) {
        return None;
    }
    let bytes = format!("{whole}{fraction:0<9}").parse::<u128>().ok()? * unit_bytes / 1_000_000_000;
    Some(bytes.try_into().unwrap_or(u64::MAX))
}

/// Show a size in whole MiB, rounded down, or in GiB if that is exact.
pub fn show_size(bytes: u64) -> String {
    match bytes % GIB {
        0 if bytes > 0 => format!("{}GiB", bytes / GIB),
        _ => format!("{}MiB", bytes / MIB),
    }
}

/// Format a duration with at most two units: `250ms`, `12.3s`, `5m03s`, `2h10m` or `3d04h`.
pub fn short_duration(ms: u64) -> String {
    match ms / 1000 {
        0 => format!("{ms}ms"),
        seconds @ ..60 => format!("{seconds}.{}s", ms / 100 % 10),
        seconds @ ..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        seconds @ ..86_400 => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
        seconds => format!("{}d{:02}h", seconds / 86_400, seconds / 3600 % 24),
    }
}

/// Format a duration exactly, as a setting takes it.
pub fn show_duration(ms: u64) -> String {
    match UNITS
        .iter()
        .find(|(unit_ms, _)| ms >= *unit_ms && ms.is_multiple_of(*unit_ms))
    {
        Some((unit_ms, words)) => format!("{}{}", ms / unit_ms, words[0]),
        None => "0".into(),
    }
}

#[derive(Clone, PartialEq)]
pub enum Address {
    Tcp(String, u16),
    Unix(String),
}

impl Address {
    pub fn parse(text: &str) -> Option<Self> {
        if let Some(path) = text.strip_prefix("unix:") {
            return (path.starts_with('/') && path.len() <= UNIX_PATH_BYTES_MAX)
                .then(|| Address::Unix(path.into()));
        }
        let (host, port) = text.rsplit_once(':')?;
        let host = match host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'))
        {
            Some(host) => host
                .split('%')
                .next()?
                .parse::<Ipv6Addr>()
                .is_ok()
                .then_some(host)?,
            None if host.is_empty()
                || host.contains(|letter: char| letter == ':' || !letter.is_ascii_graphic()) =>
            {
                return None;
            }
            None if host
                .split_terminator('.')
                .any(|label| !(1..=63).contains(&label.len())) =>
            {
                return None;
            }
            None => host,
        };
        Some(Address::Tcp(host.into(), digits(port)?.try_into().ok()?))
    }

    /// Parse an address that others can connect to: no Unix socket, wildcard or port 0.
    fn parse_remote(text: &str) -> Option<Self> {
        Address::parse(text).filter(|address| {
            matches!(address, Address::Tcp(_, 1..)) && address.reachable() == *address
        })
    }

    pub fn is_unix(&self) -> bool {
        matches!(self, Address::Unix(_))
    }

    /// Whether only this machine can connect. No name but `localhost` counts, because another one
    /// could later resolve to a different address.
    pub fn is_local(&self) -> bool {
        let Address::Tcp(host, _) = self else {
            return true;
        };
        host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// Return an address at which programs on this machine reach this listener.
    pub fn reachable(&self) -> Address {
        match self {
            Address::Tcp(host, port)
                if host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) =>
            {
                Address::Tcp(
                    if host.contains(':') {
                        "::1"
                    } else {
                        "127.0.0.1"
                    }
                    .into(),
                    *port,
                )
            }
            _ => self.clone(),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Address::Tcp(host, port) if host.contains(':') => write!(out, "[{host}]:{port}"),
            Address::Tcp(host, port) => write!(out, "{host}:{port}"),
            Address::Unix(path) => write!(out, "unix:{path}"),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn sizes() {
        let good = [
            ("1GiB", 1 << 30),
            ("1g", 1_000_000_000),
            ("1.5 Mi", 3 << 19),
            ("512", 512),
            ("1.9B", 1),
        ];
        for (text, bytes) in good {
            assert_eq!(super::size_bytes(text), Some(bytes), "{text}");
        }
        for text in [
            "", "GiB", "1iB", "1.GiB", ".5GiB", "1.2.3G", "-1G", "1,5G", "1PiB", "1Gbb", "1e9",
        ] {
            assert_eq!(super::size_bytes(text), None, "{text}");
        }
    }

    #[test]
    fn the_shared_durations() {
        let all = std::fs::read_to_string(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../spec/durations.txt"
        ))
        .unwrap();
        let cases: Vec<_> = all
            .lines()
            .filter(|line| !line.starts_with('#'))
            .flat_map(|line| line.split_once('\t'))
            .collect();
        assert!(cases.len() > 30);
        for (result, quoted) in cases {
            assert_eq!(
                super::duration_ms(&quoted[1..quoted.len() - 1]),
                result.parse().ok(),
                "{quoted}"
            );
        }
    }
}
