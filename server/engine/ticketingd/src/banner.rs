//! Says that the server is ready: to scripts in the ready file, and to people in the log.

use std::io;
use std::path::Path;

use ticketing_node::logger::{Level, Value, defused};

use crate::driver::Server;
use crate::driver::core::Core;
use crate::failure::Failure;
use crate::settings::Settings;
use crate::settings::values::{Address, show_duration};
use crate::{VERSION, joined};

/// Write the ready file and the banner.
pub fn announce(server: &mut Server<impl Core>, settings: &Settings) -> Result<(), Failure> {
    let [listen, http_listen, admin_listen] = server.addresses();
    let mode = settings.mode();
    let peers = server.peer_addresses.clone();
    let is_new = server.core.node().is_some_and(|node| node.is_new);
    let url = match listen
        .iter()
        .find(|address| !address.is_unix())
        .unwrap_or(&listen[0])
    {
        Address::Unix(path) => format!("ticketing+unix://{path}"),
        address => format!(
            "ticketing{}://{}",
            if settings.tls.is_some() { "s" } else { "" },
            address.reachable()
        ),
    };
    if let Some(path) = &settings.ready_file {
        let lines = (listen.iter().map(|address| format!("listen={address}\n")))
            .chain(
                http_listen
                    .iter()
                    .map(|address| format!("http-listen={address}\n")),
            )
            .chain(
                admin_listen
                    .iter()
                    .map(|address| format!("admin-listen={address}\n")),
            )
            .chain(peers.iter().map(|address| format!("peer={address}\n")))
            .chain(
                settings
                    .cluster
                    .iter()
                    .map(|cluster| format!("slot={}\n", cluster.slot)),
            );
        write_whole(
            path,
            &format!(
                "url={url}\n{}mode={mode}\npid={}\n",
                joined(lines, ""),
                std::process::id()
            ),
        )
        .map_err(|error| {
            let text = format!(
                "--ready-file must be a file that the server can write (got {path:?}: {error})"
            );
            Failure::caused_by(&error, Failure::Settings, text)
        })?;
    }
    let names = settings.access.secrets.iter().map(|secret| &secret.name);
    let checks_clients = settings
        .tls
        .as_ref()
        .is_some_and(|tls| tls.client_ca.is_some());
    let page = |name| {
        http_listen
            .first()
            .map(|address| format!("http://{}/{name}", address.reachable()))
    };
    let console = page("")
        .filter(|_| settings.status.has_console && !settings.hides_keys())
        .unwrap_or_default();
    if settings.logs_json {
        let mut fields = vec![
            ("version", Value::text(VERSION)),
            ("mode", Value::text(mode)),
            ("engine", Value::text("ticketingd")),
            ("url", Value::text(&url)),
            ("listen", Value::list(&listen)),
            ("console", Value::text(&console)),
            ("admin_listen", Value::list(&admin_listen)),
            (
                "restart_grace_s",
                Value::seconds(settings.limits.restart_grace_ms * 1_000_000),
            ),
            ("secrets", Value::list(names)),
            ("tls", Value::plain(settings.tls.is_some())),
            ("client_certificates", Value::plain(checks_clients)),
        ];
        if let Some(path) = &settings.data_dir {
            fields.extend([
                ("data_dir", Value::text(&path.to_string_lossy())),
                ("data_dir_is_new", Value::plain(is_new)),
            ]);
        }
        if let Some(cluster) = &settings.cluster {
            fields.extend([
                ("slot", Value::plain(cluster.slot)),
                ("peers", Value::list(&peers)),
            ]);
        }
        server.log.always(Level::Info, "started", "", fields);
        return Ok(());
    }
    let clients = listen.iter().map(
        |address| match settings.tls.is_some() && !address.is_unix() {
            true if checks_clients => format!("{address} (TLS with client certificates)"),
            true => format!("{address} (TLS)"),
            false => format!("{address} (no TLS)"),
        },
    );
    let secret = match settings.access.secrets.len() {
        0 => "none: every program on this machine can take and release locks".into(),
        _ => format!("set ({})", joined(names, ", ")),
    };
    let rows = [
        ("clients", joined(clients, ", ")),
        // The clients of a cluster need every node's address.
        (
            "url",
            if settings.cluster.is_some() {
                String::new()
            } else {
                url
            },
        ),
        ("mode", describe_mode(settings, is_new)),
        ("pause", explain_pause(settings, is_new)),
        ("peers", joined(&peers, ", ")),
        ("secret", secret),
        ("metrics", page("metrics").unwrap_or_else(|| "off".into())),
        (
            "status",
            page("status")
                .filter(|_| settings.status.is_on && !settings.hides_keys())
                .unwrap_or_default(),
        ),
        ("console", console),
        ("admin", joined(&admin_listen, ", ")),
    ];
    let rows = rows
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("  {name:<10} {value}\n"));
    let state = match settings.cluster {
        Some(_) => {
            "has started, and will serve clients as soon as a majority of the nodes is running"
        }
        None => "is ready",
    };
    server.log.raw(format!(
        "ticketingd {VERSION} {state}\n{}",
        joined(rows, "")
    ));
    Ok(())
}

fn describe_mode(settings: &Settings, is_new: bool) -> String {
    let grants = match settings.limits.restart_grace_ms {
        0 => "grants tickets at once".into(),
        grace_ms => format!("grants nothing for the first {}", show_duration(grace_ms)),
    };
    let Some(path) = &settings.data_dir else {
        return format!("memory: a restart forgets tickets and queues; {grants}");
    };
    let (mode, newcomer) = match &settings.cluster {
        Some(cluster) => (
            format!("cluster: slot {} of {}", cluster.slot, cluster.peers.len()),
            "if all nodes are empty, their new cluster",
        ),
        None => ("durable: a restart forgets nothing".into(), "the server"),
    };
    let new = format!(
        "\n{:13}the directory is new: {newcomer} knows no older tickets, and {grants}",
        ""
    );
    format!(
        "{mode}; data is in {}{}",
        defused(path.as_os_str().as_encoded_bytes()),
        if is_new { &new } else { "" }
    )
}

/// Explain the pause of a server that starts without data. Return "" if there is none.
fn explain_pause(settings: &Settings, is_new: bool) -> String {
    if settings.limits.restart_grace_ms == 0 || (settings.data_dir.is_some() && !is_new) {
        return String::new();
    }
    let how = match settings.cluster {
        None => "with --data-dir off",
        Some(_) => "if all nodes start empty with",
    };
    format!(
        "clients wait that long, because an earlier server's leases may still run\n{:13}a trial \
         skips the pause {how} --restart-grace 0",
        ""
    )
}

/// Write a file in one step, so that no script reads half of it.
fn write_whole(path: &Path, text: &str) -> io::Result<()> {
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    let result = std::fs::write(&part, text).and_then(|()| std::fs::rename(&part, path));
    result.inspect_err(|_| _ = std::fs::remove_file(&part))
}
