//! Logs the lock table's events, and limits that were reached.

use ticketing_table::counts::Event;

use super::{Dispatcher, Mode};
use crate::logger::{Level, Value};
use crate::SECOND;

/// How long a resource's top user is cached, because finding it takes a scan.
const TOP_USER_KEPT_NS: u64 = 10 * SECOND;
const GRACE_TOO_SHORT: &str =
    "a client still uses a ticket that this server has forgotten, and grants have begun, so \
    its key may have two holders; set --restart-grace to your longest lease";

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

    pub(crate) fn log_table_event(&mut self, event: Event, now: u64) {
        let (level, reason) = match event {
            Event::Slow(.., reason) => (Level::Info, Some(reason)),
            _ => (Level::Warning, None),
        };
        let (name, text, keys, token, client, held_ns) = match event {
            // Memory mode may have lowered the table's limit.
            Event::Limit("waiters", _) => {
                return self.log_limit("waiters", self.limits.waiters, now)
            }
            Event::Limit(resource, limit) => return self.log_limit(resource, limit, now),
            Event::Ended(name, keys, token, client, held_ns)
            | Event::Slow(name, keys, token, client, held_ns, _) => {
                (name, "", keys, Some(token), client, Some(held_ns))
            }
            Event::OldToken(key, token, client) => (
                "grace_too_short",
                GRACE_TOO_SHORT,
                vec![key],
                Some(token),
                client,
                None,
            ),
            Event::Forbidden(keys, client) => ("request_forbidden", "", keys, None, client, None),
        };
        let rate_limit = || self.log.allow(now, level, name);
        let allowed = match reason.zip(held_ns) {
            Some((reason, held_ns)) => {
                self.repeats
                    .allow((name, &keys, reason), held_ns, now, rate_limit)
            }
            None => rate_limit(),
        };
        let Some(trailing_fields) = allowed else {
            return;
        };
        let mut fields = vec![("keys", Value::List(keys))];
        fields.extend(token.map(|token| ("token", Value::plain(token))));
        fields.push(("client_id", Value::plain(client)));
        fields.extend(held_ns.map(|held_ns| ("held_s", Value::seconds(held_ns))));
        fields.extend(reason.map(|reason| ("reason", Value::text(reason))));
        if let Some(&handle) = self.clients.get(&client) {
            let about_client = self.connections[handle].fields();
            let shown = if token.is_some() {
                &["peer", "label"][..]
            } else {
                &["label", "peer", "secret"]
            };
            fields.extend(shown.iter().filter_map(|name| {
                about_client
                    .iter()
                    .find(|(field, _)| field == name)
                    .cloned()
            }));
        } else {
            fields.extend(self.departures.fields(client));
        }
        fields.extend(trailing_fields);
        self.log.always(level, name, text, fields);
    }
}
