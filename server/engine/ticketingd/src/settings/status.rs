//! The settings of `/status` and the console.

use std::path::PathBuf;

use ticketing_node::dispatcher::Secret;

use super::error::Checked;
use super::secrets;
use super::sources::Given;
use super::values::Address;

pub struct StatusSettings {
    /// `/status` shows keys, so a server in memory mode has it only on request.
    pub is_on: bool,
    /// The console needs a request in every mode. Releases without a console refuse the settings
    /// that ask for it.
    pub has_console: bool,
    /// The names in lower case that a request may use, apart from those that are always accepted.
    pub hosts: Vec<String>,
    pub token_file: Option<PathBuf>,
    pub token: Option<Secret>,
}

impl StatusSettings {
    pub fn load(given: &Given) -> Checked<Self> {
        let token_file = given.path("http-token-file")?;
        let read = |path: &PathBuf| {
            let called = given.called("http-token-file");
            let holds = "one token of 16 to 1,024 printable ASCII characters without spaces";
            secrets::read_token(path)
                .map_err(|why| super::lines::refusal(&called, path, holds, why))
        };
        let is_asked = given.has("http-host") || given.has("http-token-file");
        Ok(StatusSettings {
            is_on: is_asked || given.has("data-dir"),
            has_console: is_asked && !super::http_listen(given)?.is_empty(),
            hosts: if given.has("http-host") {
                given.host_names()?
            } else {
                Vec::new()
            },
            token: token_file.as_ref().map(read).transpose()?,
            token_file,
        })
    }

    pub fn warnings(&self, given: &Given, http_listen: &[Address]) -> Vec<String> {
        if http_listen.is_empty() {
            let unused = ["http-host", "http-token-file"]
                .into_iter()
                .filter(|name| given.has(name));
            return unused
                .map(|name| {
                    format!(
                        "{} has no effect, because --http-listen is off",
                        given.called(name)
                    )
                })
                .collect();
        }
        if !self.is_on || self.token.is_some() {
            return Vec::new();
        }
        let found = [
            given.has("access-file").then_some(
                "every user of this machine can read all teams' keys from /status; set \
                 --http-token-file",
            ),
            (!http_listen.iter().all(Address::is_local)).then_some(
                "other machines can't open /status, because there is no --http-token-file",
            ),
        ];
        found.into_iter().flatten().map(String::from).collect()
    }
}
