//! Checks all settings before the server starts.

pub mod access;
pub mod admin;
pub mod as_written;
pub mod cluster;
#[cfg(unix)]
mod disk_size;
pub mod error;
pub(crate) mod lines;
pub mod memory;
pub mod memory_caps;
pub mod mix_ups;
mod open_ports;
pub mod permissions;
pub mod privileges;
mod restarts;
pub mod secrets;
pub mod sources;
pub mod status;
pub mod table;
pub mod tls;
pub mod values;
pub mod variables_gen;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};

use ticketing_node::dispatcher::{Limits, Secret};
use ticketing_node::logger::Level;
use ticketing_table::constants_gen::KEEPALIVE_S_CLUSTER;
use ticketing_table::patterns::KeyPatterns;

use self::access::Access;
use self::admin::AdminSettings;
use self::as_written::{for_shell, is_wrapped, trimmed};
use self::cluster::ClusterSettings;
use self::error::{Checked, SettingsError, wrong};
use self::memory::Budget;
use self::permissions::unreadable;
use self::privileges::{Privilege, Privileged};
use self::sources::{Given, SECRET_VARIABLE};
use self::status::StatusSettings;
use self::tls::TlsFiles;
use self::values::Address;

fn limits(given: &Given) -> Checked<Limits> {
    Ok(Limits {
        connections: given.number("max-connections")?,
        handshakes: given.number(if given.has("max-handshakes") {
            "max-handshakes"
        } else {
            "max-connections"
        })?,
        waiters_per_key: given.number("max-waiters-per-key")?,
        waiters: given.number("max-waiters")?,
        held_keys: given.number("max-held-keys")?,
        unsent_bytes: given.number("max-unsent-bytes")?,
        max_lease_ms: given.number("max-lease")?,
        keepalive_s: match given.has("cluster") && !given.has("keepalive") {
            true => KEEPALIVE_S_CLUSTER.into(),
            false => given.number("keepalive")? / 1000,
        },
        reattach_grace_ms: given.number("reattach-grace")?,
        restart_grace_ms: given.number("restart-grace")?,
        slow_hold_ms: given.number("log-slow-holds")?,
        buffered_bytes: None,
        weight: None,
    })
}

pub struct Settings {
    pub listen: Vec<Address>,
    pub http_listen: Vec<Address>,
    pub status: StatusSettings,
    pub admin: AdminSettings,
    pub access: Access,
    pub tls: Option<TlsFiles>,
    /// The warnings from each load of the TLS files.
    pub tls_warnings: Receiver<String>,
    pub allows_plaintext: bool,
    pub data_dir: Option<PathBuf>,
    pub cluster: Option<ClusterSettings>,
    pub failover_grace_ms: u64,
    pub limits: Limits,
    pub long_held_keys: KeyPatterns,
    pub memory: Budget,
    pub logs_json: bool,
    pub log_level: Level,
    pub ready_file: Option<PathBuf>,
}

impl Settings {
    pub fn load(given: &Given) -> Checked<Self> {
        let mut limits = limits(given)?;
        let (warn, tls_warnings) = channel();
        let admin = AdminSettings::load(given, warn.clone())?;
        let cluster = ClusterSettings::load(given, warn.clone())?;
        let mut status = StatusSettings::load(given)?;
        let peer_secrets = cluster
            .as_ref()
            .map_or(Vec::new(), |cluster| cluster.secrets.clone());
        let listen = match &cluster {
            Some(cluster) if !given.has("listen") => cluster.default_listen(given)?,
            _ => given.addresses("listen")?,
        };
        let data_dir = data_dir(given, &listen)?;
        status.is_on |= data_dir.is_some();
        restarts::set_restart_grace(given, &listen, data_dir.is_none(), &mut limits);
        let memory = Budget::apply(given, data_dir.is_some(), &mut limits)?;
        let settings = Settings {
            listen,
            http_listen: http_listen(given)?,
            allows_plaintext: given.number("allow-plaintext")? == 0,
            data_dir,
            failover_grace_ms: given.number("failover-grace")?,
            limits,
            long_held_keys: given.key_patterns()?,
            memory,
            logs_json: given.number("log-format")? == 1,
            log_level: Level::ALL[given.number("log-level")? as usize],
            access: load_access(
                given,
                [
                    admin.secrets.clone(),
                    Vec::from_iter(status.token.clone()),
                    peer_secrets,
                ],
            )?,
            status,
            admin,
            cluster,
            tls: tls_files(given, "", warn)?,
            tls_warnings,
            ready_file: ready_file(given)?,
        };
        open_ports::check(given, &settings)?;
        // This comes last, so that the commands which it suggests work.
        restarts::require_data_dir(given, &settings.listen)?;
        Ok(settings)
    }

    /// Return `memory`, `durable` or `cluster`.
    pub fn mode(&self) -> &'static str {
        match (&self.cluster, &self.data_dir) {
            (Some(_), _) => "cluster",
            (None, Some(_)) => "durable",
            (None, None) => "memory",
        }
    }

    /// Return the file of secrets of each privilege that is in use and has one.
    pub fn privileged_files(&self) -> Vec<(Privilege, PathBuf)> {
        let files = [
            self.admin
                .secret_file
                .clone()
                .filter(|_| !self.admin.listen.is_empty() || self.status.has_console),
            self.status.token_file.clone(),
            self.cluster
                .as_ref()
                .and_then(|cluster| cluster.secret_file.clone()),
        ];
        Privilege::ALL
            .into_iter()
            .zip(files)
            .filter_map(|(privilege, file)| Some((privilege, file?)))
            .collect()
    }

    /// Whether clients need a secret or a certificate.
    pub fn authenticates_clients(&self) -> bool {
        !self.access.secrets.is_empty()
            || self.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some())
    }

    /// Whether `/status` and the console are closed, because they would be a way around that.
    pub fn hides_keys(&self) -> bool {
        self.authenticates_clients() && self.status.token.is_none()
    }

    /// Return a warning for each file with a secret or a private key that is open to all users.
    fn public_files(&self) -> impl Iterator<Item = String> {
        let cluster = self.cluster.as_ref();
        let secrets = [
            self.access.secret_file.as_ref(),
            self.admin.secret_file.as_ref(),
            self.status.token_file.as_ref(),
            cluster.and_then(|cluster| cluster.secret_file.as_ref()),
        ];
        let of_peers = cluster.and_then(|cluster| cluster.tls.as_ref());
        let keys = [self.tls.as_ref(), self.admin.tls.as_ref(), of_peers]
            .map(|files| files.map(|files| &files.key));
        BTreeSet::from_iter(secrets.into_iter().chain(keys).flatten())
            .into_iter()
            .filter(|path| permissions::is_public(path))
            .map(|path| {
                let path = path.display();
                format!("every user of this machine can read or write {path}")
            })
    }

    /// `allowed_memory` is the system's limit on the memory of this process, and its source.
    pub fn warnings(&self, given: &Given, allowed_memory: Option<(u64, &str)>) -> Vec<String> {
        let mut found = self.access.warnings();
        found.extend(self.cluster.iter().flat_map(ClusterSettings::warnings));
        found.extend(self.public_files());
        if self.tls.is_some() && self.listen.iter().all(Address::is_unix) {
            found.push("--tls-cert has no effect, because --listen has no TCP address".into());
        }
        for (variable, secret) in given.secret_variables() {
            let secret = String::from_utf8_lossy(secret);
            if trimmed(&secret) != secret || is_wrapped(&secret) {
                let problem = "has white space, quotes or a comment around it, which count as \
                               part of the secret";
                found.push(format!("{variable} {problem}"));
            }
        }
        found.extend(status::warnings(given, self));
        found.extend(self.admin.warnings(given, self.status.has_console));
        found.extend(self.memory.warnings(allowed_memory));
        #[cfg(unix)]
        found.extend(
            self.data_dir
                .as_ref()
                .and_then(|path| disk_size::warning(path, &self.limits)),
        );
        [found, given.warnings.clone()].concat()
    }
}

/// Return the HTTP addresses. If clients get only free ports, HTTP gets one by default too.
pub fn http_listen(given: &Given) -> Checked<Vec<Address>> {
    let mut tcp = given.addresses("listen")?;
    tcp.retain(|address| !address.is_unix());
    if !given.has("http-listen")
        && !tcp.is_empty()
        && tcp
            .iter()
            .all(|address| matches!(address, Address::Tcp(_, 0)))
    {
        return Ok(vec![Address::Tcp("127.0.0.1".into(), 0)]);
    }
    given.addresses("http-listen")
}

fn load_access(given: &Given, privileged: Privileged) -> Checked<Access> {
    let mut found = Access {
        secret_file: given.path("secret-file")?,
        secrets: load_secrets(given, "secret-file", SECRET_VARIABLE, &given.secret)?,
        access_file: given.path("access-file")?,
        rules: Vec::new(),
        privileged,
    };
    let Some(path) = found.access_file.clone() else {
        return Ok(found);
    };
    let called = given.called("access-file");
    if found.secrets.is_empty() {
        return Err(wrong!(
            "{called} gives keys to secrets, but the server has none; set --secret-file too"
        ));
    }
    let named = |error: SettingsError| {
        error.in_file(&called, &path, |why| format!("{called} {path:?}: {why}"))
    };
    found.rules = access::read(&path).map_err(named)?;
    let found = found.restricted().map_err(|why| named(why.into()))?;
    match found.without_rule() {
        problems if problems.is_empty() => Ok(found),
        problems => Err(named(problems.join("; ").into())),
    }
}

/// Return the secrets in the file that `setting` names, or the `value` of `variable`.
fn load_secrets(
    given: &Given,
    setting: &str,
    variable: &str,
    value: &[u8],
) -> Checked<Vec<Secret>> {
    let called = given.called(setting);
    let never_trimmed = "and secrets are never trimmed";
    match (given.path(setting)?, value.last()) {
        (None, None) => Ok(Vec::new()),
        (Some(_), Some(_)) => Err(wrong!(
            "{called} and {variable} are both set; use only one of them"
        )),
        (Some(path), None) => secrets::read(&path)
            .map_err(|why| lines::refusal(&called, &path, "lines of `name secret`", why)),
        (None, Some(b'\r')) => Err(wrong!(
            "{variable} ends with a carriage return, {never_trimmed}; save the env file with LF \
             line endings instead of CRLF"
        )),
        (None, Some(b'\n')) => Err(wrong!(
            "{variable} ends with a line break, {never_trimmed}; remove it, or use \
             --{setting}"
        )),
        (None, Some(_)) => Ok(vec![
            Secret::new("default", value).map_err(|why| format!("{variable}: {why}"))?,
        ]),
    }
}

fn tls_files(
    given: &Given,
    prefix: &'static str,
    warnings: Sender<String>,
) -> Checked<Option<TlsFiles>> {
    let names = ["cert", "key", tls::ca_part(prefix)].map(|part| format!("{prefix}tls-{part}"));
    let needed = &names[..if prefix == tls::PEER { 3 } else { 2 }];
    let missing = Vec::from_iter(
        needed
            .iter()
            .filter(|name| !given.has(name))
            .map(String::as_str),
    );
    match (
        given.path(&names[0])?,
        given.path(&names[1])?,
        given.path(&names[2])?,
    ) {
        (None, None, None) => Ok(None),
        (Some(cert), Some(key), client_ca) if missing.is_empty() => Ok(Some(TlsFiles {
            prefix,
            cert,
            key,
            client_ca,
            warnings,
        })),
        _ => {
            let (most, last) = needed.split_at(needed.len() - 1);
            let most = most.join(", --");
            let last = &last[0];
            let missing = missing.join(", --");
            Err(wrong!(
                "TLS needs --{most} and --{last} together; missing: --{missing}"
            ))
        }
    }
}

/// Whether `--data-dir` names a directory.
fn names_data_dir(given: &Given) -> bool {
    given.has("data-dir") && given.text("data-dir").0 != "off"
}

fn data_dir(given: &Given, listen: &[Address]) -> Checked<Option<PathBuf>> {
    let is_in_memory = match given.path("data-dir")? {
        Some(path) if names_data_dir(given) => return named_data_dir(given, path),
        Some(_) => true,
        None => !restarts::has_fixed_address(listen),
    };
    if is_in_memory && given.has("failover-grace") {
        let called = given.called("failover-grace");
        let (text, _) = given.text("failover-grace");
        return Err(wrong!(
            "{called} has no effect without a data directory (got {text:?}); set --data-dir to \
             one, or remove it"
        ));
    }
    Ok(None)
}

fn named_data_dir(given: &Given, path: PathBuf) -> Checked<Option<PathBuf>> {
    let absolute = std::path::absolute(&path).unwrap_or_else(|_| path.clone());
    let parent = absolute.parent().unwrap_or(&absolute);
    let (problem, hint) = match path.metadata() {
        Ok(found) if found.is_dir() => return Ok(Some(path)),
        Ok(_) => ("which is not a directory", None),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            return Err(wrong!(
                "{}: {path:?} {}",
                given.called("data-dir"),
                unreadable(&path, &error)
            ));
        }
        Err(_) if parent.is_dir() => return Ok(Some(path)),
        Err(_) => (
            "whose parent does not exist",
            parent
                .symlink_metadata()
                .is_err()
                .then(|| for_shell(parent)),
        ),
    };
    let called = given.called("data-dir");
    let hint = hint.map_or(String::new(), |parent| {
        format!("\n  try: mkdir -p {parent}")
    });
    Err(wrong!(
        "{called} must be a directory, or a new one in a directory that exists (got {path:?}, \
         {problem}){hint}"
    ))
}

fn ready_file(given: &Given) -> Checked<Option<PathBuf>> {
    let Some(path) = given.path("ready-file")? else {
        return Ok(None);
    };
    let rule = match Path::new(".").join(&path).parent() {
        _ if path.is_dir() => "be a file, not a directory",
        Some(folder) if folder.is_dir() => return Ok(Some(path)),
        _ => "be in a directory that exists",
    };
    Err(wrong!(
        "{} must {rule} (got {path:?})",
        given.called("ready-file")
    ))
}
