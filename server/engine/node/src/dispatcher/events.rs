//! Logs the lock table's events, limits that were reached, and holders that have disconnected.

use ticketing_table::counts::{Event, GaveUp, Hold, Obstacle, Wait};
use ticketing_table::table::MS;

use super::{Dispatcher, Identity, Mode};
use crate::SECOND;
use crate::logger::{Fields, Level, Value};

/// How long a resource's top user is cached, because finding it takes a scan.
const TOP_USER_KEPT_NS: u64 = 10 * SECOND;
/// Waiters behind short holds have a rate limit of their own, so that they can't hide a slow hold.
const SHORT_HOLDS: &str = "short_holds";
const GRACE_TOO_SHORT: &str = "\
    a client still uses a ticket that this server has forgotten, and grants have begun, so \
    its key may have two holders; set --restart-grace to your longest lease";
const KEY_STUCK: &str = "\
    this ticket has long kept others out; if its holder hangs or has died, stop the holder and \
    end the ticket; if the key is meant to be held so long, add it to --long-held-keys";

impl<S, M: Mode> Dispatcher<S, M> {
    pub(crate) fn log_limit(&mut self, resource: &'static str, limit: u64, now: u64) {
        let Some(trailing_fields) = self.log.allow(now, Level::Warning, "limit_reached") else {
            return;
        };
        if self
            .top_users
            .get(resource)
            .is_none_or(|&(_, until_ns)| now >= until_ns)
        {
            let fields = self.top_user(resource).map_or(Vec::new(), |(name, count)| {
                vec![
                    ("top_secret", Value::text(name)),
                    ("top_count", Value::plain(count)),
                ]
            });
            self.top_users
                .insert(resource, (fields, now + TOP_USER_KEPT_NS));
        }
        let first = vec![
            ("resource", Value::text(resource)),
            ("limit", Value::plain(limit)),
        ];
        let fields = [first, self.top_users[resource].0.clone(), trailing_fields].concat();
        self.log.always(Level::Warning, "limit_reached", "", fields);
    }

    /// Log the events of `Table::end_minute`, unless following. The driver keeps the time.
    pub fn end_minute(&mut self, now: u64) {
        for event in self.mode.end_minute(now) {
            self.log_table_event(event, now);
        }
    }

    pub(crate) fn log_table_event(&mut self, event: Event, now: u64) {
        match event {
            // Memory mode may have lowered the table's limit.
            Event::Limit("waiters", _) => self.log_limit("waiters", self.limits.waiters, now),
            Event::Limit(resource, limit) => self.log_limit(resource, limit, now),
            Event::Ended(name, keys, token, client, held_ns) => {
                self.log.limited(now, Level::Warning, name, "", || {
                    [
                        ticket_fields(keys, token, client, held_ns),
                        self.name_client(client),
                    ]
                    .concat()
                });
            }
            Event::Slow {
                keys,
                hold,
                reason,
                next,
            } => {
                let name = "slow_hold";
                let rate_limit = |allowance| self.log.allow(now, Level::Info, allowance);
                let slow_ns = Some(hold.held_ns);
                if let Some(last) =
                    self.repeats
                        .allow(name, (&keys, reason), slow_ns, now, rate_limit)
                {
                    let mut fields = ticket_fields(keys, hold.token, hold.client, hold.held_ns);
                    fields.push(("reason", Value::text(reason)));
                    fields.extend(self.name_client(hold.client));
                    fields.extend(next.into_iter().flat_map(|wait| self.wait_fields(wait)));
                    fields.extend(last);
                    self.log.always(Level::Info, name, "", fields);
                }
            }
            Event::Contended(contended, hold, wait) => {
                self.log.limited(now, Level::Info, "key_contended", "", || {
                    let first = vec![
                        ("keys", Value::List(vec![contended.key])),
                        ("total_wait_s", Value::seconds(contended.total_wait_ns)),
                        ("waits", Value::plain(contended.waits)),
                        ("gave_up", Value::plain(contended.gave_up)),
                        ("token", Value::plain(hold.token)),
                        ("client_id", Value::plain(hold.client)),
                        ("held_s", Value::seconds(hold.held_ns)),
                    ];
                    [first, self.name_client(hold.client), self.wait_fields(wait)].concat()
                });
            }
            Event::GaveUp(gave_up) => self.log_gave_up(gave_up, now),
            Event::Stuck {
                keys,
                token,
                client,
                held_ns,
                waited_for,
            } => {
                self.log
                    .limited(now, Level::Warning, "key_stuck", KEY_STUCK, || {
                        let mut fields = ticket_fields(keys, token, client, held_ns);
                        fields.push(("waited_for", Value::Text(waited_for)));
                        [fields, self.name_client(client)].concat()
                    });
            }
            Event::OldToken(key, token, client) => {
                self.log.limited(
                    now,
                    Level::Warning,
                    "grace_too_short",
                    GRACE_TOO_SHORT,
                    || {
                        let first = vec![
                            ("keys", Value::List(vec![key])),
                            ("token", Value::plain(token)),
                            ("client_id", Value::plain(client)),
                        ];
                        [first, self.name_client(client)].concat()
                    },
                );
            }
            Event::Forbidden(keys, client) => {
                self.log
                    .limited(now, Level::Warning, "request_forbidden", "", || {
                        let first = vec![
                            ("keys", Value::List(keys)),
                            ("client_id", Value::plain(client)),
                        ];
                        [
                            first,
                            self.client_fields(client, &["label", "peer", "secret"]),
                        ]
                        .concat()
                    });
            }
        }
    }

    fn log_gave_up(&mut self, gave_up: GaveUp, now: u64) {
        let name = gave_up.name();
        let GaveUp {
            wait,
            waited_for,
            waiters,
            reason,
            obstacle,
            keys,
        } = gave_up;
        let (slow_ns, allowance) = match obstacle {
            Obstacle::Ticket(Hold { held_ns, .. }) if held_ns > self.limits.slow_hold_ms * MS => {
                (Some(held_ns), name)
            }
            Obstacle::Ticket(_) => (None, SHORT_HOLDS),
            _ => (None, name),
        };
        let rate_limit = |allowance| self.log.allow(now, Level::Info, allowance);
        let subject = (&waited_for, reason);
        let Some(last) = self
            .repeats
            .allow(allowance, subject, slow_ns, now, rate_limit)
        else {
            return;
        };
        let (mut fields, client) = match obstacle {
            Obstacle::Ticket(Hold {
                token,
                client,
                held_ns,
            }) => (ticket_fields(keys, token, client, held_ns), Some(client)),
            Obstacle::Waiter { client, .. } => {
                let fields = vec![
                    ("keys", Value::List(keys)),
                    ("by", Value::text("waiter")),
                    ("client_id", Value::plain(client)),
                ];
                (fields, Some(client))
            }
            Obstacle::Pause => (
                vec![("keys", Value::List(keys)), ("by", Value::text("pause"))],
                None,
            ),
        };
        fields.extend([
            ("reason", Value::text(reason)),
            ("waited_for", Value::Text(waited_for)),
            ("waiters", Value::plain(waiters)),
        ]);
        fields.extend(
            client
                .into_iter()
                .flat_map(|client| self.name_client(client)),
        );
        fields.extend(self.wait_fields(wait));
        fields.extend(last);
        self.log.always(Level::Info, name, "", fields);
    }

    /// Log a connection whose requests have all been applied, if its client has tickets and hasn't
    /// come back. Another process that ends those tickets will know only the client's id.
    pub(super) fn log_if_holder(&self, handle: u32, reason: &'static str, now: u64) {
        let connection = &self.connections[handle];
        let Some(Identity { client, .. }) = connection.identity else {
            return;
        };
        let tickets = self.table().counts.tickets_by_client.of(client);
        if tickets > 0 && !self.clients.contains_key(&client) {
            self.log
                .limited(now, Level::Info, "holder_disconnected", "", || {
                    let first = vec![
                        ("reason", Value::text(reason)),
                        ("tickets", Value::plain(tickets)),
                    ];
                    [first, connection.fields()].concat()
                });
        }
    }

    /// Return how long a waiter has waited, and its label and address if they are known.
    fn wait_fields(&self, wait: Wait) -> Fields {
        let known = self.name_client(wait.client);
        let mut fields = vec![("waited_s", Value::seconds(wait.waited_ns))];
        for (name, source) in [("waiter", "label"), ("waited_from", "peer")] {
            let found = known.iter().find(|(field, _)| *field == source);
            fields.extend(found.map(|(_, value)| (name, value.clone())));
        }
        fields
    }

    fn name_client(&self, client: u64) -> Fields {
        self.client_fields(client, &["peer", "label"])
    }

    /// Return these fields of a client's connection, or what is known of the client if it has left.
    fn client_fields(&self, client: u64, names: &[&str]) -> Fields {
        let Some(connection) = self.connection_of(client) else {
            return self.departures.fields(client);
        };
        let fields = connection.fields();
        let find = |name: &&str| fields.iter().find(|(field, _)| field == name).cloned();
        names.iter().filter_map(find).collect()
    }
}

fn ticket_fields(keys: Vec<Vec<u8>>, token: u64, client: u64, held_ns: u64) -> Fields {
    vec![
        ("keys", Value::List(keys)),
        ("token", Value::plain(token)),
        ("client_id", Value::plain(client)),
        ("held_s", Value::seconds(held_ns)),
    ]
}
