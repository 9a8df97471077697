//! Determines which server to call, and with which secret and certificates.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use ticketing_node::dispatcher::Secret;

use super::error::{Error, Exit};
use super::options::{self, Options};
use super::program;
use super::text::quoted;
use crate::settings::admin::fit_for_headers;
use crate::settings::as_written::{check_expanded, for_shell, is_quoted, trimmed, variable_name};
use crate::settings::permissions::unreadable;
use crate::settings::sources::ADMIN_SECRET_VARIABLE;
use crate::settings::tls::certificate::{Certificate, Role};
use crate::settings::tls::{caller_config, missing_purpose, own_chain, pem};
use crate::settings::values::{Address, unix_path_limit};
use crate::settings::{lines, mix_ups, secrets};

const ADDRESS_VARIABLE: &str = "TICKETING_ADMIN_ADDRESS";
const SECRET_FILE_VARIABLE: &str = "TICKETING_ADMIN_SECRET_FILE";
/// Not a TCP port, on which any local user could listen for the secret while the server is down.
pub const DEFAULT_ADDRESS: &str = "unix:/run/ticketing/admin.sock";
/// A longer timeout could overflow the clock.
const TIMEOUT_MS_MAX: u64 = 1 << 40;

pub struct Target {
    pub address: Address,
    pub secret: Option<Bearer>,
    pub tls: Option<Tls>,
    pub timeout: Duration,
    /// The shell words that start this tool for the same server.
    pub command: String,
}

pub struct Bearer {
    pub value: Vec<u8>,
    /// The variable or file that the secret came from, as words for an error message.
    pub source: String,
}

pub struct Tls {
    pub config: Arc<ClientConfig>,
    pub name: ServerName<'static>,
    /// Why a server that asks for a certificate would refuse that of `--tls-cert`.
    pub own_problem: Option<String>,
}

impl Target {
    /// `timeout_s` applies unless there is a `--timeout`.
    pub fn new(options: &Options, timeout_s: u64) -> Result<Self, Error> {
        if options.tls_cert.is_some() != options.tls_key.is_some() {
            return Err(Exit::Usage.because("--tls-cert and --tls-key must be used together"));
        }
        let address = address(options)?;
        let secret = secret(options)?;
        let is_tls = options.tls || options.tls_ca.is_some() || options.tls_cert.is_some();
        if secret.is_some() && !is_tls && !address.is_local() {
            return Err(Exit::Usage.because(format!(
                "without TLS, others could read the secret on its way to {address}; try: \
                 --tls-ca FILE, with the authority that signed the server's certificate"
            )));
        }
        let tls = is_tls.then(|| tls(options, &address)).transpose()?;
        let timeout = Duration::from_millis(
            options
                .timeout_ms
                .unwrap_or(1000 * timeout_s)
                .min(TIMEOUT_MS_MAX),
        );
        Ok(Target {
            address,
            secret,
            tls,
            timeout,
            command: command(options),
        })
    }
}

fn command(options: &Options) -> String {
    let flags = [
        ("address", options.address.as_ref().map(Path::new)),
        ("secret-file", options.secret_file.as_deref()),
        ("tls-ca", options.tls_ca.as_deref()),
        ("tls-cert", options.tls_cert.as_deref()),
        ("tls-key", options.tls_key.as_deref()),
        ("tls-name", options.tls_name.as_ref().map(Path::new)),
    ];
    let words = flags
        .into_iter()
        .filter_map(|(name, value)| Some(format!(" --{name} {}", for_shell(value?))));
    format!(
        "{} admin{}{}",
        program(),
        if options.tls { " --tls" } else { "" },
        String::from_iter(words)
    )
}

/// Return a variable's value, which is empty if it isn't set.
fn variable(name: &str) -> OsString {
    let as_in_env_file = || {
        std::env::vars_os().find(|(written, _)| variable_name(&written.to_string_lossy()) == name)
    };
    std::env::var_os(name)
        .or_else(|| Some(as_in_env_file()?.1))
        .unwrap_or_default()
}

fn about_quotes(text: &OsStr) -> Option<&'static str> {
    is_quoted(&text.to_string_lossy()).then_some("; write it without the quotes")
}

fn address(options: &Options) -> Result<Address, Error> {
    let called = if options.address.is_some() {
        "--address"
    } else {
        ADDRESS_VARIABLE
    };
    let from_variable = variable(ADDRESS_VARIABLE).to_string_lossy().into_owned();
    let given = [
        options.address.as_deref().unwrap_or_default(),
        trimmed(&from_variable),
    ];
    let text = given
        .into_iter()
        .find(|text| !text.is_empty())
        .unwrap_or(DEFAULT_ADDRESS);
    Address::parse(text).ok_or_else(|| {
        let too_long = format!(": {}", unix_path_limit());
        let cause = match (text.strip_prefix("unix:"), text.rsplit_once(':')) {
            (Some(path), _) => match check_expanded(path) {
                Err(why) => return Exit::Usage.because(format!("{called}: {why}")),
                Ok(()) if path.starts_with('/') => &too_long,
                Ok(()) => ": the path of a Unix socket must begin with /",
            },
            _ if text.contains("://") => ": it is a URL; write only its host and port",
            (_, None | Some(("", _))) => ": it needs a host and a port",
            (_, Some((host, _))) if host.contains(':') && !host.starts_with('[') => {
                ": an IPv6 address must be in brackets"
            }
            (_, Some((_, port))) if port.parse::<u16>().is_err() => ": the port must be 0 to 65535",
            _ => ": the host must be an IP address, or a name in ASCII",
        };
        let cause = about_quotes(text.as_ref()).unwrap_or(cause);
        let text = quoted(text);
        Exit::Usage.because(format!(
            "{called} must be host:port, [v6]:port or unix:/path (got {text}{cause})"
        ))
    })
}

fn secret(options: &Options) -> Result<Option<Bearer>, Error> {
    let text = variable(ADMIN_SECRET_VARIABLE);
    let file = variable(SECRET_FILE_VARIABLE);
    let has_file = !trimmed(&file.to_string_lossy()).is_empty();
    let wrong = |called: &str, why: String| Exit::Usage.because(format!("{called}: {why}"));
    let (called, path) = match &options.secret_file {
        Some(path) => ("--secret-file", path.clone()),
        None if !text.is_empty() => {
            mix_ups::check_secret(ADMIN_SECRET_VARIABLE, &text.to_string_lossy())
                .map_err(|why| Exit::Usage.because(why))?;
            let found = Secret::new("default", text.as_encoded_bytes())
                .and_then(|secret| fit_for_headers(vec![secret]));
            let note = match about_quotes(&text) {
                Some(_) => ", whose quotes count as part of the secret".into(),
                None if has_file => format!(", which overrides {SECRET_FILE_VARIABLE}"),
                None => String::new(),
            };
            let value = found
                .map_err(|why| wrong(ADMIN_SECRET_VARIABLE, why))?
                .remove(0)
                .value;
            return Ok(Some(Bearer {
                value,
                source: format!("{ADMIN_SECRET_VARIABLE}{note}"),
            }));
        }
        None if has_file => {
            mix_ups::check_file(SECRET_FILE_VARIABLE, trimmed(&file.to_string_lossy()))
                .map_err(|why| Exit::Usage.because(why))?;
            let path = options::path(&file).map_err(|why| wrong(SECRET_FILE_VARIABLE, why))?;
            (SECRET_FILE_VARIABLE, path)
        }
        None => return Ok(None),
    };
    let content = lines::read(&path).map_err(|error| {
        let missing = path.try_exists().is_ok_and(|exists| !exists);
        let advice = missing.then_some("; it must be a copy of the server's --admin-secret-file");
        let advice = about_quotes(path.as_os_str())
            .or(advice)
            .unwrap_or_default();
        wrong(called, format!("{} {error}{advice}", quoted(&path)))
    })?;
    let value = secrets::parse(&content)
        .and_then(fit_for_headers)
        .map_err(|why| wrong(called, why))?
        .remove(0)
        .value;
    Ok(Some(Bearer {
        value,
        source: format!("the file {} ({called})", quoted(&path)),
    }))
}

fn tls(options: &Options, address: &Address) -> Result<Tls, Error> {
    let trusted = match &options.tls_ca {
        Some(path) => read("--tls-ca", path, pem::certificates)?,
        None => system_authorities()?,
    };
    let mut own = None;
    let mut own_problem = None;
    if let (Some(cert_path), Some(key_path)) = (&options.tls_cert, &options.tls_key) {
        let key = read("--tls-key", key_path, |content| {
            pem::key(content).map(|_| content.to_vec())
        })?;
        let chain = read("--tls-cert", cert_path, pem::certificates)?;
        let cert = quoted(cert_path);
        let key_name = quoted(key_path);
        own_problem = missing_purpose(&chain, Role::Client)
            .map(|why| format!("--tls-cert: {cert} {why}, so servers refuse it"));
        // The reference notices these problems only once it has failed to connect, and so exits
        // with this code.
        let unusable =
            |why| Exit::NoAnswer.because(format!("no TLS connection to {address}: {why}"));
        own = Some(own_chain(chain, &key, "", &cert, &key_name).map_err(unusable)?);
    }
    let name = match (options.tls_name.as_deref(), address) {
        (Some(name), _) if !name.is_empty() => name,
        (_, Address::Tcp(host, _)) => host.split('%').next().unwrap_or(host),
        (_, Address::Unix(_)) => "localhost",
    };
    let name = ServerName::try_from(name.to_owned()).map_err(|_| {
        Exit::Usage.because(format!(
            "--tls-name must be a host name or an IP address (got {})",
            quoted(name)
        ))
    })?;
    let config =
        caller_config(trusted, own).map_err(|error| Exit::Bug.because(error.to_string()))?;
    Ok(Tls {
        config,
        name,
        own_problem,
    })
}

/// Read a PEM file. Each is read only once, because it may be a pipe.
fn read<T>(flag: &str, path: &Path, parse: impl Fn(&[u8]) -> lines::Parsed<T>) -> Result<T, Error> {
    let parsed = pem::read(path)
        .map_err(|error| unreadable(path, &error))
        .and_then(|content| parse(&content));
    parsed.map_err(|why| Exit::Usage.because(format!("{flag}: {} {why}", quoted(path))))
}

/// Return the certificates in the system's file, and in the places that OpenSSL's variables name.
fn system_authorities() -> Result<Vec<Certificate>, Error> {
    let folders = std::env::var_os("SSL_CERT_DIR").unwrap_or_default();
    let files = std::env::split_paths(&folders)
        .flat_map(|folder| folder.read_dir())
        .flatten()
        .flatten();
    let parsed = files.filter_map(|entry| pem::certificates(&pem::read(entry.path()).ok()?).ok());
    let mut trusted = Vec::from_iter(parsed.flatten());
    // openssl-probe doesn't know the file of macOS.
    let usual = || match cfg!(target_os = "macos") {
        true => Some(PathBuf::from("/etc/ssl/cert.pem")),
        false => openssl_probe::probe().cert_file,
    };
    if let Some(path) = std::env::var_os("SSL_CERT_FILE")
        .filter(|path| !path.is_empty())
        .map(PathBuf::from)
        .or_else(usual)
    {
        trusted.extend(read("the system's authorities", &path, pem::certificates)?);
    }
    match trusted.is_empty() {
        true => Err(Exit::Usage
            .because("this system has no file of trusted authorities; try: --tls-ca FILE")),
        false => Ok(trusted),
    }
}
