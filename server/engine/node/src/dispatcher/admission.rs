//! Answers a hello: checks the secret and its access, takes over an older connection, and applies
//! the connection limit.

use std::mem::take;

use ticketing_table::constants_gen::*;

use super::connection::{Identity, State};
use super::{Dispatcher, Mode, Secret};
use crate::frames::{Hello, Refusal};
use crate::logger::{Level, Value};

impl<S, M: Mode> Dispatcher<S, M> {
    pub(super) fn take_hello(&mut self, handle: u32, data: &[u8], now: u64) {
        let data = [&take(&mut self.connections[handle].rest), data].concat();
        match Hello::read(&data) {
            Err(refusal) => self.refuse(handle, refusal, now),
            Ok(None) => self.connections[handle].rest = data,
            Ok(Some((hello, requests))) => {
                if self.admit(handle, &hello, now) {
                    self.take_requests(handle, requests, now);
                }
            }
        }
    }

    /// Answer a hello, and return whether the client is welcome.
    fn admit(&mut self, handle: u32, hello: &Hello, now: u64) -> bool {
        let connection = &mut self.connections[handle];
        let Some(secret) = hello.secret(&connection.greeting, &self.secrets).cloned() else {
            connection.state = State::Denied;
            let due_ns = now + connection.denial_delay_ns;
            self.set_timer(handle, due_ns);
            return false;
        };
        let client = hello.client();
        let hello_number = hello.number();
        let label = hello.label();
        // The new connection has no identity yet, so its own fields lack these.
        let newcomer = || {
            vec![
                ("label", Value::text(&label)),
                ("secret", Value::text(&secret.name)),
            ]
        };
        if let Some(text) = self.why_forbidden(client, &secret) {
            let mut who = newcomer();
            let other = self
                .secret_of_client(client)
                .filter(|_| secret.prefix.is_some());
            who.extend(other.map(|name| ("other_secret", Value::text(name))));
            self.refuse_naming(handle, Refusal::new(ERROR_FORBIDDEN, text), who, now);
            return false;
        }
        // A client has one connection. The higher number wins, so a delayed hello ousts no newer
        // one.
        if let Some(&rival) = self.clients.get(&client) {
            let rival_number = self.connections[rival]
                .identity
                .as_ref()
                .map_or(0, |identity| identity.hello_number);
            let loser = if hello_number > rival_number {
                rival
            } else {
                handle
            };
            let text = format!(
                "replaced by connection {} of the same client",
                hello_number.max(rival_number)
            );
            let rival_secret = self.connections[rival]
                .secret_name()
                .filter(|&name| name != secret.name);
            let winner = rival_secret.map(|name| if loser == handle { name } else { &secret.name });
            let mut more = if loser == handle && winner.is_some() {
                newcomer()
            } else {
                Vec::new()
            };
            more.extend(winner.map(|name| ("other_secret", Value::text(name))));
            self.refuse_naming(loser, Refusal::new(ERROR_TAKEN_OVER, text), more, now);
            if loser == handle {
                return false;
            }
        } else if self.client_count() + self.mode.relay_sockets() >= self.limits.connections {
            self.log_limit("connections", self.limits.connections, now);
            self.refuse(
                handle,
                Refusal::new(
                    ERROR_TOO_MANY_CONNECTIONS,
                    "too many connections; try again later",
                ),
                now,
            );
            return false;
        }
        self.leave_handshakes(handle);
        self.clients.insert(client, handle);
        let connection = &mut self.connections[handle];
        connection.out.extend(hello.welcome(
            &connection.greeting,
            &secret,
            &self.authority,
            self.limits.keepalive_s as u16,
        ));
        connection.identity = Some(Identity {
            version: hello.version(),
            client,
            hello_number,
            label,
            secret,
        });
        connection.state = State::Open;
        connection.heard_ns = now;
        *self.counters.welcomed.entry(connection.kind()).or_default() += 1;
        self.log
            .limited(now, Level::Debug, "connected", "", || connection.fields());
        M::connected(self, handle, now);
        self.set_timer(handle, now + self.silence_ns());
        self.mark_dirty(handle);
        true
    }

    fn why_forbidden(&self, client: u64, secret: &Secret) -> Option<&'static str> {
        let rival = self
            .connection_of(client)
            .and_then(|rival| rival.identity.as_ref());
        match secret.prefix.as_deref() {
            None => Some("this secret has no rule in the server's access file"),
            Some([]) => None,
            Some(_) if self.mode.ignores_prefixes() => Some(
                "a restricted secret can't be used until every node of the cluster is upgraded",
            ),
            Some(_) if rival.is_some_and(|rival| rival.secret.prefix != secret.prefix) => {
                Some("this client id is in use by a connection with other access")
            }
            Some(_) => None,
        }
    }

    pub(super) fn leave_handshakes(&mut self, handle: u32) {
        let index = self.connections[handle].handshake_index;
        self.handshakes.swap_remove(index);
        if let Some(&moved) = self.handshakes.get(index) {
            self.connections[moved].handshake_index = index;
        }
    }
}
