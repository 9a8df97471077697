//! Collects the settings from flags and environment variables, as text.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use ticketing_table::patterns::KeyPatterns;

use super::as_written::{
    check_expanded, for_shell, is_quoted, is_wrapped, program, trimmed, variable_name,
};
use super::error::{Checked, wrong};
use super::mix_ups;
use super::table::{Kind, REFUSED, SETTINGS, Setting};
use super::values::{self, Address};
use super::variables_gen::OTHER_VARIABLES;

pub const SECRET_VARIABLE: &str = "TICKETING_SECRET";
pub const ADMIN_SECRET_VARIABLE: &str = "TICKETING_ADMIN_SECRET";
pub const CLUSTER_SECRET_VARIABLE: &str = "TICKETING_CLUSTER_SECRET";

#[derive(Default)]
pub struct Given {
    flags: BTreeMap<&'static str, String>,
    variables: BTreeMap<&'static str, String>,
    /// The value of `TICKETING_SECRET`, which is never trimmed.
    pub secret: Vec<u8>,
    /// The value of `TICKETING_ADMIN_SECRET`, which is never trimmed.
    pub admin_secret: Vec<u8>,
    /// The value of `TICKETING_CLUSTER_SECRET`, which is never trimmed.
    pub cluster_secret: Vec<u8>,
    pub warnings: Vec<String>,
}

pub fn variable(name: &str) -> String {
    format!("TICKETING_{}", name.to_uppercase().replace('-', "_"))
}

fn setting(name: &str) -> &'static Setting {
    SETTINGS
        .iter()
        .find(|setting| setting.name == name)
        .expect("a setting in the table")
}

/// Return an error if `called` is the flag or variable of a setting that only the reference has.
fn check_supported(called: &str, spell: impl Fn(&str) -> String) -> Checked<()> {
    match REFUSED.iter().find(|(name, _)| spell(name) == called) {
        Some((_, advice)) => Err(wrong!("{called} is not supported by ticketingd; {advice}")),
        None => Ok(()),
    }
}

/// Suggest the most similar name, if its similarity (0 to 1) is at least `least`.
fn suggestion(given: &str, known: impl Iterator<Item = String>, least: f64) -> Option<String> {
    let scored = known.map(|name| (strsim::normalized_damerau_levenshtein(given, &name), name));
    let (_, name) = scored
        .filter(|(score, _)| *score >= least)
        .max_by(|a, b| a.0.total_cmp(&b.0))?;
    Some(format!("; did you mean {name}?"))
}

fn unknown_variable(name: &str) -> String {
    let meant = suggestion(&name.to_uppercase(), all_variables(), 0.8).unwrap_or_default();
    // If a line of an env file lacks its =, a secret may have become part of the name.
    let is_plain = name
        .bytes()
        .all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    let shown = if is_plain {
        name
    } else {
        "a variable TICKETING_…"
    };
    format!("{shown} is not a setting{meant}")
}

fn all_names() -> impl Iterator<Item = &'static str> {
    SETTINGS
        .iter()
        .map(|setting| setting.name)
        .chain(REFUSED.iter().map(|(name, _)| *name))
}

/// Return the names of all variables that either server reads.
pub fn all_variables() -> impl Iterator<Item = String> {
    all_names().map(variable).chain(
        [
            SECRET_VARIABLE,
            ADMIN_SECRET_VARIABLE,
            CLUSTER_SECRET_VARIABLE,
        ]
        .map(String::from),
    )
}

impl Given {
    /// Return the setting that a flag without its dashes stands for.
    pub fn setting_of_flag(name: &str) -> Checked<&'static Setting> {
        let flag = format!("--{name}");
        let spell = |name: &str| format!("--{name}");
        check_supported(&flag, spell)?;
        SETTINGS
            .iter()
            .find(|setting| setting.name == name)
            .ok_or_else(|| {
                let meant = suggestion(&flag, all_names().map(spell), 0.6).unwrap_or_default();
                wrong!("{flag:?} is not a flag{meant}\n  try: ticketingd --help")
            })
    }

    pub fn add_flag(&mut self, setting: &Setting, text: &str) -> Checked<()> {
        let text = match self.flags.get(setting.name) {
            None => trimmed(text).into(),
            Some(earlier) if setting.kind.is_list() => format!("{earlier},{}", trimmed(text)),
            Some(_) => return Err(wrong!("--{} can only have one value", setting.name)),
        };
        self.flags.insert(setting.name, text);
        Ok(())
    }

    /// Add the variables of the settings that have no flag. An empty variable counts as unset.
    pub fn add_variables(
        &mut self,
        all: impl Iterator<Item = (OsString, OsString)>,
    ) -> Checked<()> {
        let mut found = BTreeMap::new();
        for (written, value) in all {
            let written = written.to_string_lossy();
            let name = variable_name(&written);
            if name.starts_with("TICKETING_") && (name == written || !found.contains_key(name)) {
                found.insert(name.to_owned(), value);
            }
        }
        self.secret = found
            .remove(SECRET_VARIABLE)
            .unwrap_or_default()
            .into_encoded_bytes();
        self.admin_secret = found
            .remove(ADMIN_SECRET_VARIABLE)
            .unwrap_or_default()
            .into_encoded_bytes();
        self.cluster_secret = found
            .remove(CLUSTER_SECRET_VARIABLE)
            .unwrap_or_default()
            .into_encoded_bytes();
        for (name, secret) in self.secret_variables() {
            mix_ups::check_secret(name, &String::from_utf8_lossy(secret))?;
        }
        // For each service, Kubernetes sets NAME_SERVICE_HOST, and more that begin as these do.
        let of_kubernetes = Vec::from_iter(
            found
                .keys()
                .filter_map(|name| name.strip_suffix("_SERVICE_HOST"))
                .flat_map(|service| [format!("{service}_SERVICE_"), format!("{service}_PORT")]),
        );
        for (name, value) in found
            .iter()
            .filter(|(_, value)| !trimmed(&value.to_string_lossy()).is_empty())
        {
            check_supported(name, variable)?;
            let Some(setting) = SETTINGS
                .iter()
                .find(|setting| variable(setting.name) == *name)
            else {
                if !OTHER_VARIABLES.contains(&name.as_str())
                    && !of_kubernetes.iter().any(|start| name.starts_with(start))
                {
                    self.warnings.push(unknown_variable(name));
                }
                continue;
            };
            if self.flags.contains_key(setting.name) {
                continue;
            }
            let text = trimmed(
                value
                    .to_str()
                    .ok_or_else(|| format!("{name} is not valid Unicode"))?,
            );
            if text
                .split(['\r', '\n'])
                .skip(1)
                .any(|line| line.contains('='))
            {
                // The value isn't shown, because one of those lines may set a secret.
                return Err(wrong!(
                    "{name} contains more lines of an env file; save the file with LF line endings"
                ));
            }
            mix_ups::check_file(name, text)?;
            if is_wrapped(text) {
                return Err(wrong!(
                    "{name} contains quotes or a comment, which an env file may have passed on \
                     (got {text:?}); if they belong to it, use --{}",
                    setting.name
                ));
            }
            self.variables.insert(setting.name, text.into());
        }
        Ok(())
    }

    /// Return the name and the value of each variable that holds a secret.
    pub fn secret_variables(&self) -> [(&'static str, &[u8]); 3] {
        [
            (SECRET_VARIABLE, &self.secret),
            (ADMIN_SECRET_VARIABLE, &self.admin_secret),
            (CLUSTER_SECRET_VARIABLE, &self.cluster_secret),
        ]
    }

    /// Return a setting's text, and where it comes from: `flag`, `env` or `default`.
    pub fn text(&self, name: &str) -> (&str, &'static str) {
        match (self.flags.get(name), self.variables.get(name)) {
            (Some(text), _) => (text, "flag"),
            (None, Some(text)) => (text, "env"),
            (None, None) => (setting(name).default, "default"),
        }
    }

    pub fn flag(&self, name: &str) -> Option<&str> {
        self.flags.get(name).map(String::as_str)
    }

    pub fn has(&self, name: &str) -> bool {
        self.text(name).1 != "default"
    }

    /// Return the flag or variable that was used for a setting.
    pub fn called(&self, name: &str) -> String {
        if self.variables.contains_key(name) {
            variable(name)
        } else {
            format!("--{name}")
        }
    }

    /// Return a shell command that starts this program with all its settings but these.
    pub fn command_without(&self, names: &[&str]) -> String {
        let kept = |(name, text): (&&'static str, &String)| {
            (!names.contains(name)).then(|| (*name, for_shell(text.as_ref())))
        };
        let variables = self.variables.iter().filter_map(kept);
        let flags = self.flags.iter().filter_map(kept);
        let words = (variables.map(|(name, word)| format!("{}={word}", variable(name))))
            .chain([program()])
            .chain(flags.map(|(name, word)| format!("--{name} {word}")));
        crate::joined(words, " ")
    }

    fn parsed<T>(&self, name: &str, parse: impl Fn(Kind, &str) -> Option<T>) -> Checked<T> {
        let kind = setting(name).kind;
        let (text, _) = self.text(name);
        if let Some(value) = parse(kind, text) {
            return Ok(value);
        }
        let called = self.called(name);
        let mut sockets = text
            .split(',')
            .filter_map(|address| address.trim().strip_prefix("unix:"));
        sockets
            .clone()
            .try_for_each(check_expanded)
            .map_err(|why| format!("{called}: {why}"))?;
        if let Some(path) =
            sockets.find(|path| kind.may_be_unix() && path.len() > values::UNIX_PATH_BYTES_MAX)
        {
            return Err(wrong!(
                "{called}: {} (got {})",
                values::unix_path_limit(),
                path.len()
            ));
        }
        let advice = if is_quoted(text) {
            "; write it without the quotes"
        } else {
            ""
        };
        Err(wrong!(
            "{called} must be {} (got {text:?}){advice}",
            kind.takes()
        ))
    }

    pub fn number(&self, name: &str) -> Checked<u64> {
        self.parsed(name, Kind::number)
    }

    pub fn addresses(&self, name: &str) -> Checked<Vec<Address>> {
        self.parsed(name, Kind::addresses)
    }

    pub fn nodes(&self) -> Checked<Vec<(Address, Address)>> {
        self.parsed("cluster", |_, text| values::nodes(text))
    }

    pub fn host_names(&self) -> Checked<Vec<String>> {
        self.parsed("http-host", |_, text| values::host_names(text))
    }

    pub fn key_patterns(&self) -> Checked<KeyPatterns> {
        self.parsed("long-held-keys", |_, text| values::key_patterns(text))
    }

    pub fn path(&self, name: &str) -> Checked<Option<PathBuf>> {
        check_expanded(self.text(name).0).map_err(|why| format!("{}: {why}", self.called(name)))?;
        self.has(name)
            .then(|| self.parsed(name, |_, text| (!text.is_empty()).then(|| text.into())))
            .transpose()
    }
}
