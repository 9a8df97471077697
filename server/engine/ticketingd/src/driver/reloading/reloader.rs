//! Puts reloaded secrets and certificates to use.

use ticketing_node::dispatcher::Secret;
use ticketing_node::logger::{Level, Logger, Value};

use super::files::{self, Update};
use crate::driver::clients::Clients;
use crate::driver::core::Core;
use crate::driver::http::admin::Admin;
use crate::driver::http::web::Web;
use crate::driver::os::system;
use crate::settings::privileges::Privilege;
use crate::settings::secrets;

pub struct Reloader<'a, C> {
    pub core: &'a mut C,
    pub clients: &'a mut Clients,
    pub web: &'a mut Web,
    pub admin: Option<&'a mut Admin>,
    pub log: &'a Logger,
}

impl<C: Core> Reloader<'_, C> {
    pub fn use_update(&mut self, update: Update, now: u64) {
        let what = |name| vec![("what", Value::text(name))];
        match update {
            Update::Access(found) => {
                for problem in found.without_rule() {
                    self.log
                        .always(Level::Error, "settings", &problem, Vec::new());
                }
                for warning in found.warnings() {
                    self.log
                        .always(Level::Warning, "settings", &warning, Vec::new());
                }
                self.use_secrets(found.secrets, Level::Info, "reloaded", now);
            }
            Update::Narrowed(secrets) => {
                self.use_secrets(secrets, Level::Warning, "reloaded_in_part", now)
            }
            Update::Privileged(privilege, secrets) => {
                match privilege {
                    Privilege::Admin => {
                        let of_port = self.admin.iter_mut().map(|admin| &mut admin.guard);
                        of_port
                            .chain(&mut self.web.guards.console)
                            .for_each(|guard| guard.replace(&secrets));
                    }
                    Privilege::Status => {
                        if let Some(guard) = &mut self.web.guards.pages {
                            guard.replace(&secrets);
                        }
                    }
                    Privilege::Peers => {
                        if let Some(node) = self.core.node() {
                            node.use_peer_secrets(&secrets, now);
                        }
                    }
                }
                for warning in secrets::weak(&secrets) {
                    self.log
                        .always(Level::Warning, "settings", &warning, Vec::new());
                }
                let mut fields = what(files::subject(privilege.setting()));
                if privilege != Privilege::Status {
                    let names = secrets.iter().map(|secret| &secret.name);
                    fields.push(("names", Value::list(names)));
                }
                self.log.always(Level::Info, "reloaded", "", fields);
            }
            Update::Tls(file, tls) => {
                match file {
                    files::ADMIN_TLS => {
                        if let Some(admin) = &mut self.admin {
                            admin.tls = Some(tls.configs.clone());
                        }
                    }
                    files::PEER_TLS => {
                        if let Some(peers) = self.core.node().and_then(|node| node.peers_mut()) {
                            peers.use_tls(&tls);
                        }
                    }
                    _ => self.clients.tls = Some(tls.configs),
                }
                let expiries = &mut self.web.process.expiries;
                expiries.retain(|(old, _)| tls.expiries.iter().all(|(new, _)| new != old));
                expiries.extend(tls.expiries);
                self.log
                    .always(Level::Info, "reloaded", "", what(files::subject(file)));
            }
            Update::Failing(file, why) => {
                self.web.process.failing.insert(file, why.is_some());
                if let Some(why) = why {
                    self.log.always(
                        Level::Error,
                        "reload_failed",
                        &why,
                        what(files::subject(file)),
                    );
                }
            }
            Update::Done => system::notify("READY=1"),
        }
    }

    fn use_secrets(&mut self, secrets: Vec<Secret>, level: Level, event: &str, now: u64) {
        let names = Value::list(secrets.iter().map(|secret| &secret.name));
        self.core.dispatcher().replace_secrets(secrets, now);
        self.log.always(
            level,
            event,
            "",
            vec![("what", Value::text("secrets")), ("names", names)],
        );
    }
}
