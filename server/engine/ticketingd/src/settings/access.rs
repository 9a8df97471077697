//! Gives each secret the prefix of the keys that it may use, by the rules in
//! `spec/access-files.txt`. No message shows a line of the file, because it may be a secret file
//! that was given by mistake.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use ticketing_node::dispatcher::Secret;
use ticketing_table::constants_gen::KEY_BYTES_MAX;

use super::error::Checked;
use super::lines::{self, Parsed, cut, is_invisible, is_name};
use super::privileges::{Privilege, Privileged};
use super::secrets;

const BLANKS: &[char] = &[' ', '\t'];

/// One line of an access file. An empty prefix allows all keys.
#[derive(Clone, PartialEq)]
pub struct Rule {
    name: String,
    prefix: Vec<u8>,
    line: usize,
}

/// The clients' secrets, the rules for them, and the files that both come from.
#[derive(Clone, PartialEq)]
pub struct Access {
    pub secret_file: Option<PathBuf>,
    pub secrets: Vec<Secret>,
    pub access_file: Option<PathBuf>,
    pub rules: Vec<Rule>,
    /// These open all keys, so none of them may be a restricted secret too.
    pub privileged: Privileged,
}

/// What the secret file and the access file contain.
pub type Contents = (Checked<Vec<Secret>>, Checked<Vec<Rule>>);

impl Access {
    /// Give each secret the prefix from its rule, or None if it has no rule.
    pub fn restricted(mut self) -> Parsed<Self> {
        if self.access_file.is_none() {
            return Ok(self);
        }
        // Refusals show the prefix to clients.
        let values = values_of(&self.secrets);
        let is_secret = |rule: &&Rule| values.contains(&rule.prefix[..]);
        if let Some(rule) = self.rules.iter().find(is_secret) {
            return Err(format!(
                "line {}: the prefix is a secret; is this the secret file?",
                rule.line
            ));
        }
        let by_name = self.prefixes_by_name();
        let mut by_value = BTreeMap::new();
        for secret in &self.secrets {
            let Some(&prefix) = by_name.get(secret.written_name.as_str()) else {
                continue;
            };
            let (first_name, first_prefix) = *by_value
                .entry(&secret.value)
                .or_insert((&secret.name, prefix));
            if first_prefix != prefix {
                return Err(format!(
                    "'{first_name}' and '{}' are the same secret, but have different rules; give \
                     each name a secret of its own",
                    secret.name
                ));
            }
        }
        let prefix_of = |secret: &Secret| Some(by_value.get(&secret.value)?.1.to_vec());
        let prefixes = Vec::from_iter(self.secrets.iter().map(prefix_of));
        for (secret, prefix) in self.secrets.iter_mut().zip(prefixes) {
            secret.prefix = prefix;
        }
        Privilege::ALL.into_iter().try_for_each(|privilege| {
            self.check_apart(privilege, &self.privileged[privilege as usize])
        })?;
        Ok(self)
    }

    /// Return an error if a restricted secret is one of these secrets, which give `privilege`.
    pub fn check_apart(&self, privilege: Privilege, privileged: &[Secret]) -> Parsed<()> {
        let mut restricted = self
            .secrets
            .iter()
            .filter(|secret| secret.prefix.as_deref() != Some(&[]));
        let privileged = values_of(privileged);
        match restricted.find(|secret| privileged.contains(&secret.value[..])) {
            Some(Secret { name, .. }) => Err(format!(
                "the secret '{name}' is restricted, but would also open {} (--{}); use another \
                 secret for that",
                privilege.name(),
                privilege.setting()
            )),
            None => Ok(()),
        }
    }

    /// Read the secret file and the access file again, each only if it is reloadable.
    pub fn read_again(&self, is_reloadable: [bool; 2]) -> Contents {
        let secret_file = self.secret_file.as_deref().filter(|_| is_reloadable[0]);
        let access_file = self.access_file.as_deref().filter(|_| is_reloadable[1]);
        let secrets = secret_file.map(secrets::read);
        let rules = access_file.map(read);
        (
            secrets.unwrap_or_else(|| Ok(self.secrets.clone())),
            rules.unwrap_or_else(|| Ok(self.rules.clone())),
        )
    }

    /// Use new contents, and return what is wrong with the secret file and with the access file.
    /// Unless both are good, access can only shrink, so that a typo never undoes a revocation.
    pub fn reload(&mut self, (secrets, rules): Contents) -> [Option<String>; 2] {
        let known = secrets.clone().unwrap_or_else(|_| self.secrets.clone());
        let found = rules.and_then(|rules| {
            Ok(Access {
                secrets: known,
                rules,
                ..self.clone()
            }
            .restricted()?)
        });
        match (&secrets, &found) {
            (Ok(_), Ok(found)) => self.clone_from(found),
            (Ok(secrets), Err(_)) => {
                let values = values_of(secrets);
                self.secrets.retain(|old| values.contains(&old.value[..]));
            }
            (Err(_), Ok(found)) => {
                for (old, new) in self.secrets.iter_mut().zip(&found.secrets) {
                    old.prefix = old
                        .prefix
                        .take()
                        .zip(new.prefix.clone())
                        .and_then(intersection);
                }
            }
            (Err(_), Err(_)) => {}
        }
        [
            (&self.secret_file, secrets.err()),
            (&self.access_file, found.err()),
        ]
        .map(|(path, why)| Some(format!("{}: {}", path.as_ref()?.display(), why?)))
    }

    /// Return a message for each secret whose name has no rule.
    pub fn without_rule(&self) -> Vec<String> {
        let advice = "add a line with its name and a prefix, or with its name and * for all keys";
        let ruled = self.prefixes_by_name();
        let unlisted = self.secrets.iter().filter(|secret| {
            self.access_file.is_some() && !ruled.contains_key(secret.written_name.as_str())
        });
        unlisted
            .map(|secret| format!("the secret '{}' has no rule; {advice}", secret.name))
            .collect()
    }

    /// Return a warning for each short secret, and for each rule that names no secret.
    pub fn warnings(&self) -> Vec<String> {
        let names = BTreeSet::from_iter(self.secrets.iter().map(|secret| &secret.written_name));
        let values = values_of(&self.secrets);
        let unused = self.rules.iter().filter(|rule| !names.contains(&rule.name));
        let messages = unused.map(|rule| {
            let name = if values.contains(rule.name.as_bytes()) {
                "that name".into()
            } else {
                format!("the name '{}'", rule.name)
            };
            format!(
                "line {} of the access file has no effect, because no secret has {name}",
                rule.line
            )
        });
        secrets::weak(&self.secrets)
            .into_iter()
            .chain(messages)
            .collect()
    }

    fn prefixes_by_name(&self) -> BTreeMap<&str, &[u8]> {
        self.rules
            .iter()
            .map(|rule| (rule.name.as_str(), rule.prefix.as_slice()))
            .collect()
    }
}

fn values_of(secrets: &[Secret]) -> BTreeSet<&[u8]> {
    secrets.iter().map(|secret| &secret.value[..]).collect()
}

/// Return the prefix of the keys that both prefixes allow, if there are any.
fn intersection((one, other): (Vec<u8>, Vec<u8>)) -> Option<Vec<u8>> {
    let (short, long) = if one.len() < other.len() {
        (one, other)
    } else {
        (other, one)
    };
    long.starts_with(&short).then_some(long)
}

/// Return a file's rules, of which there is at least one.
pub fn read(path: &Path) -> Checked<Vec<Rule>> {
    Ok(parse(&lines::read(path)?)?)
}

fn parse(content: &[u8]) -> Parsed<Vec<Rule>> {
    let mut rules: Vec<Rule> = Vec::new();
    let mut names = BTreeSet::new();
    for (line, text) in lines::split(content)? {
        let entry = text.trim_start_matches(BLANKS);
        if entry.is_empty() || entry.starts_with('#') {
            continue;
        }
        let (name, prefix) = parse_entry(entry).map_err(|why| format!("line {line}: {why}"))?;
        if !names.insert(name.clone()) {
            return Err(format!(
                "line {line}: an earlier line has the same name, but a secret has only one prefix"
            ));
        }
        rules.push(Rule {
            name,
            prefix: prefix.into(),
            line,
        });
    }
    if rules.is_empty() {
        return Err("it contains no rule".into());
    }
    Ok(rules)
}

fn parse_entry(entry: &str) -> Parsed<(String, &[u8])> {
    let (word, rest) = cut(entry, &[' ']);
    let exact = word.strip_suffix(":exact");
    let (name, mut prefix) = match (exact, cut(entry, BLANKS)) {
        (Some(name), _) => (name, rest.unwrap_or_default()),
        (None, (name, rest)) => (name, rest.unwrap_or_default().trim_start_matches(BLANKS)),
    };
    if !is_name(name) {
        return Err(
            "it must start with a name of 1 to 32 characters (A-Z a-z 0-9 . _ -) and a space"
                .into(),
        );
    }
    if prefix.is_empty() {
        return Err("there is no prefix after the name; for all keys, write *".into());
    }
    if exact.is_none() {
        if let Some(why) = ambiguity(prefix) {
            return Err(format!(
                "{why}. To use a prefix exactly as it is written, write `NAME:exact PREFIX`"
            ));
        }
        prefix = prefix.strip_suffix('*').unwrap_or(prefix);
    }
    if prefix.len() > KEY_BYTES_MAX {
        return Err(format!(
            "a prefix must have 1 to {KEY_BYTES_MAX} bytes (got {})",
            prefix.len()
        ));
    }
    Ok((name.into(), prefix.as_bytes()))
}

/// Return the reason why a prefix could mean two things, if there is one.
fn ambiguity(prefix: &str) -> Option<&'static str> {
    let text = prefix.replace('\t', " ");
    let checks = [
        (
            text.contains(is_invisible),
            "it contains an invisible character, such as a no-break space; remove it",
        ),
        (
            text.ends_with(' '),
            "there is a space or tab after the prefix; remove it",
        ),
        (
            text.starts_with('#') || [" #", " //", " ;"].iter().any(|mark| text.contains(mark)),
            "it seems to end with a comment; put the comment on a line that starts with `# `",
        ),
        (
            text.starts_with(|letter| matches!(letter, '"' | '\'' | '`' | '\u{2018}'..='\u{201F}')),
            "the prefix is in quotes; remove them",
        ),
        (
            text.contains([' ', ',']),
            "a secret has only one prefix, without spaces or commas",
        ),
        (
            prefix.strip_suffix('*').unwrap_or(prefix).contains('*'),
            "a * can only stand alone, or once at the end of a prefix",
        ),
    ];
    checks
        .into_iter()
        .find_map(|(applies, why)| applies.then_some(why))
}

#[cfg(test)]
mod tests {
    use super::lines::cases::{self, unhex};

    #[test]
    fn the_shared_access_files() {
        for case in cases::read("access-files.txt") {
            let outcome = super::parse(&unhex(&case[1]));
            let outcome = outcome.map(|rules| {
                rules
                    .into_iter()
                    .map(|rule| (rule.name, rule.prefix))
                    .collect::<Vec<_>>()
            });
            if case[2] == "ok" {
                let rules = case[3].split(',').filter_map(|rule| rule.split_once('='));
                assert_eq!(
                    outcome,
                    Ok(rules.map(|(name, hex)| (name.into(), unhex(hex))).collect()),
                    "{}",
                    case[0]
                );
                continue;
            }
            let wording = match case[4].as_str() {
                "empty" => "no rule",
                "name" => "start with a name",
                "missing" => "no prefix",
                "space" => "after the prefix",
                "several" => "only one prefix, without",
                "star" => "stand alone",
                "length" => "1 to 128 bytes",
                "twice" => "the same name",
                cause => cause,
            };
            let why = outcome.expect_err(&case[0]);
            assert!(cases::says(&why, &case[3], wording), "{}: {why}", case[0]);
        }
    }
}
