//! The settings of `/status` and the console.

use std::path::PathBuf;

use ticketing_node::dispatcher::Secret;

use super::error::Checked;
use super::sources::Given;
use super::{Settings, secrets};

pub struct StatusSettings {
    /// `/status` shows keys, so a server in memory mode has it only on request.
    pub is_on: bool,
    /// The console needs a request in every mode.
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
            is_on: is_asked,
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
}

pub fn warnings(given: &Given, settings: &Settings) -> Vec<String> {
    let why = if settings.http_listen.is_empty() {
        ", because --http-listen is off"
    } else if settings.hides_keys() {
        " without --http-token-file, because clients must authenticate"
    } else {
        return Vec::new();
    };
    ["http-host", "http-token-file"]
        .into_iter()
        .filter(|name| given.has(name))
        .map(|name| format!("{} has no effect{why}", given.called(name)))
        .collect()
}
