//! The settings of the admin port.

use std::path::{Path, PathBuf};
use std::sync::mpsc::Sender;

use ticketing_node::dispatcher::Secret;
use ticketing_table::constants_gen::{SECRET_BYTES_MAX, SECRET_BYTES_WARN};

use super::error::Checked;
use super::lines::Parsed;
use super::sources::{ADMIN_SECRET_VARIABLE, Given};
use super::tls::TlsFiles;
use super::values::Address;
use super::{load_secrets, secrets, tls_files};

pub struct AdminSettings {
    /// If this is empty, the port is closed.
    pub listen: Vec<Address>,
    pub secret_file: Option<PathBuf>,
    pub secrets: Vec<Secret>,
    pub tls: Option<TlsFiles>,
}

impl AdminSettings {
    pub fn load(given: &Given, tls_warnings: Sender<String>) -> Checked<Self> {
        let listen = given.addresses("admin-listen")?;
        let secret_file = given.path("admin-secret-file")?;
        let found = load_secrets(
            given,
            "admin-secret-file",
            ADMIN_SECRET_VARIABLE,
            &given.admin_secret,
        )?;
        let called = if secret_file.is_some() {
            given.called("admin-secret-file")
        } else {
            ADMIN_SECRET_VARIABLE.into()
        };
        let secrets = fit_for_headers(found).map_err(|why| format!("{called}: {why}"))?;
        let tls = if listen.is_empty() {
            None
        } else {
            tls_files(given, "admin-", tls_warnings)?
        };
        Ok(AdminSettings {
            listen,
            secret_file,
            secrets,
            tls,
        })
    }

    pub fn authenticates(&self) -> bool {
        !self.secrets.is_empty() || self.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some())
    }

    pub fn warnings(&self, given: &Given, has_console: bool) -> Vec<String> {
        if !self.listen.is_empty() {
            return Vec::new();
        }
        let unused = |name, why| {
            given
                .has(name)
                .then(|| format!("{} has no effect, because {why}", given.called(name)))
        };
        let secret = unused(
            "admin-secret-file",
            "--admin-listen and the console are off",
        )
        .filter(|_| !has_console);
        let tls = ["admin-tls-cert", "admin-tls-key", "admin-tls-client-ca"]
            .map(|name| unused(name, "--admin-listen is off"));
        [secret].into_iter().chain(tls).flatten().collect()
    }
}

pub fn read_secrets(path: &Path) -> Checked<Vec<Secret>> {
    Ok(fit_for_headers(secrets::read(path)?)?)
}

/// Refuse secrets that are short, or that an HTTP header can't carry.
pub fn fit_for_headers(secrets: Vec<Secret>) -> Parsed<Vec<Secret>> {
    match secrets
        .iter()
        .find(|secret| !secrets::fits_header(&secret.value))
    {
        Some(Secret { name, .. }) => Err(format!(
            "the secret '{name}' must have {SECRET_BYTES_WARN} to {SECRET_BYTES_MAX} printable \
             ASCII characters without spaces"
        )),
        None => Ok(secrets),
    }
}
