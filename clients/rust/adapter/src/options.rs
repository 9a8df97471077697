//! Turns the fields of a harness command into the options of a client or a call.

use crate::lines::Fields;
use crate::verbs::{Failure, bad_command};
use std::time::Duration;
use ticketing::{Builder, Client};

pub fn duration(fields: &Fields, name: &str) -> Option<Duration> {
    let ms = fields
        .number(&format!("{name}_ms"))
        .map(Duration::from_millis);
    ms.or_else(|| {
        fields
            .number(&format!("{name}_ns"))
            .map(Duration::from_nanos)
    })
}

/// Applies a request's options to an async or blocking builder.
macro_rules! with_options {
    ($builder:expr, $fields:expr, lease) => {{
        let mut builder = $builder;
        if let Some(lease) = duration($fields, "lease") {
            builder = builder.lease(lease);
        }
        if $fields.has("auto_extend") {
            builder = builder.auto_extend($fields.flag("auto_extend"));
        }
        builder
    }};
    ($builder:expr, $fields:expr) => {{
        let mut builder = with_options!($builder, $fields, lease);
        if let Some(wait) = duration($fields, "wait") {
            builder = builder.wait_timeout(wait);
        }
        builder
    }};
}

/// Returns whether the API's types can express the request's limit, which is unsigned and whole.
pub fn limit_fits(fields: &Fields) -> bool {
    !fields.has("limit") || fields.number("limit").is_some()
}

/// Applies a request's `limit` and `shared` to an async or blocking builder.
macro_rules! with_sharing {
    ($builder:expr, $fields:expr) => {{
        let builder = $builder.shared($fields.flag("shared"));
        match $fields.number("limit") {
            Some(limit) => builder.limit(limit.try_into().unwrap_or(usize::MAX)),
            None => builder,
        }
    }};
}

/// Builds an acquire request for one or more keys. `try_acquire` accepts only one key, so it is
/// emulated for multi-key requests by setting the wait timeout to 0.
macro_rules! acquire_of {
    ($client:expr, $fields:expr, $always:expr) => {{
        let many = $fields.has("keys");
        let builder = if many {
            $client.acquire_set($fields.list("keys"))
        } else {
            $client.acquire($fields.bytes("key").unwrap_or_default())
        };
        let builder = with_sharing!(with_options!(builder, $fields), $fields);
        if (many || $always) && $fields.flag("try") {
            builder.wait_timeout(Duration::ZERO)
        } else {
            builder
        }
    }};
}

pub fn builder_of(fields: &Fields) -> Result<Builder, Failure> {
    let mut builder = with_options!(Client::builder(), fields);
    for (name, set) in [
        ("url", Builder::url as fn(_, String) -> _),
        ("label", Builder::label),
        ("name", Builder::name),
    ] {
        if let Some(text) = fields.text(name) {
            builder = set(builder, text);
        }
    }
    for (name, set) in [
        ("secret", Builder::secret as fn(_, Vec<u8>) -> _),
        ("key_prefix", Builder::key_prefix),
        ("fingerprint", Builder::fingerprint),
    ] {
        if let Some(bytes) = fields.bytes(name) {
            builder = set(builder, bytes);
        }
    }
    if let Some(id) = fields.number("client_id") {
        builder = builder.client_id(id);
    }
    if let Some(seed) = fields.bytes("seed") {
        builder = builder.seed(
            seed.try_into()
                .map_err(|_| bad_command("a seed has 16 bytes"))?,
        );
    }
    if let Some(time) = duration(fields, "connect_for") {
        builder = builder.connect_for(time);
    }
    if let Some(time) = duration(fields, "reply_timeout") {
        builder = builder.reply_timeout(time);
    }
    if fields.has("release_on_close") {
        builder = builder.release_on_close(fields.flag("release_on_close"));
    }
    if let Some(tls) = tls_of(fields) {
        builder = builder.tls(tls);
    }
    Ok(builder)
}

fn tls_of(fields: &Fields) -> Option<ticketing::Tls> {
    let mut tls = ticketing::Tls::new();
    if let Some(path) = fields.text("tls_ca") {
        tls = tls.ca_file(path);
    }
    if let (Some(cert), Some(key)) = (fields.text("tls_cert"), fields.text("tls_key")) {
        tls = tls.client_cert(cert, key);
    }
    if let Some(name) = fields.text("tls_server_name") {
        tls = tls.server_name(name);
    }
    ["tls_ca", "tls_cert", "tls_server_name"]
        .iter()
        .any(|name| fields.has(name))
        .then_some(tls)
}
