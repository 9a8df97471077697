//! The settings of the admin port.

use std::path::{Path, PathBuf};
use std::sync::mpsc::Sender;

use ticketing_node::dispatcher::Secret;
use ticketing_table::constants_gen::{SECRET_BYTES_MAX, SECRET_BYTES_WARN};

use super::error::{wrong, Checked};
use super::lines::Parsed;
use super::sources::{Given, ADMIN_SECRET_VARIABLE};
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
        let settings = AdminSettings {
            listen,
            secret_file,
            secrets,
            tls,
        };
        settings.check_reachable(given)?;
        Ok(settings)
    }

    fn authenticates(&self) -> bool {
        !self.secrets.is_empty() || self.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some())
    }

    fn check_reachable(&self, given: &Given) -> Checked<()> {
        let Some(exposed) = self.listen.iter().find(|address| !address.is_local()) else {
            return Ok(());
        };
        let needs = [
            self.tls
                .is_none()
                .then_some("TLS (--admin-tls-cert, --admin-tls-key)"),
            (!self.authenticates()).then_some(
                "a secret (--admin-secret-file) or client certificates (--admin-tls-client-ca), \
                 because anyone could end tickets",
            ),
        ];
        let needs = needs
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join("; and ");
        if needs.is_empty() {
            return Ok(());
        }
        let called = given.called("admin-listen");
        Err(wrong!(
            "{called} {exposed}: other machines may connect, so the server needs {needs}"
        ))
    }

    pub fn warnings(&self, given: &Given, has_console: bool) -> Vec<String> {
        if self.listen.is_empty() {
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
            return [secret].into_iter().chain(tls).flatten().collect();
        }
        let is_open = given.has("access-file") && !self.authenticates();
        let open = self
            .listen
            .iter()
            .filter(|address| is_open && !address.is_unix());
        let problem = "every user of this machine can list and release all teams' tickets";
        open.map(|address| format!("{problem} through {address}; set --admin-secret-file"))
            .collect()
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
