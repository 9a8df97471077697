"""Builds the startup banner and the contents of the ready file."""

import os
import shlex

from ticketing_server.driver.logger import Value, defused, readable
from ticketing_server.protocol.session_v3 import FINGERPRINT_STANDALONE
from ticketing_server.serve import Service
from ticketing_server.settings import hints
from ticketing_server.settings.addresses import Address
from ticketing_server.settings.values import show_duration


def client_url(running: Service) -> str:
    """Return the URL that clients on this machine can connect to."""
    address = next((a for a in running.addresses if not a.is_unix), running.addresses[0])
    if address.is_unix:
        return f"ticketing+unix://{address.path}"
    scheme = "ticketings" if running.tls is not None else "ticketing"
    return f"{scheme}://{_reachable(address)}"


def console_url(running: Service) -> str:
    """Return the console's local URL, or "" if the console is off."""
    if not running.http_addresses or running.settings.hides_keys:
        return ""
    return f"http://{_reachable(running.http_addresses[0])}/"


def ready_lines(running: Service) -> list[tuple[str, str]]:
    """Return the (name, value) pairs for the ready file. Names may repeat."""
    return [
        ("url", client_url(running)),
        *(("listen", str(address)) for address in running.addresses),
        *(("listen-v3", str(address)) for address in running.v3_addresses),
        *(("http-listen", str(address)) for address in running.http_addresses),
        *(("admin-listen", str(address)) for address in running.admin_addresses),
        *(("peer", str(address)) for address in running.peer_addresses),
        *_slot(running),
        ("mode", running.settings.mode),
        ("pid", str(os.getpid())),
    ]


def _slot(running: Service) -> list[tuple[str, str]]:
    cluster = running.settings.cluster
    return [] if cluster is None else [("slot", str(cluster.slot))]


def fields(running: Service) -> dict[str, Value]:
    """Return the fields for the `started` log line."""
    settings = running.settings
    return {
        "version": running.state.version,
        "mode": settings.mode,
        "engine": running.state.engine,
        "data_dir": str(settings.data_dir or ""),
        "data_dir_is_new": _is_new(running),
        "slot": settings.cluster.slot if settings.cluster is not None else None,
        "peers": tuple(map(str, running.peer_addresses)),
        "url": client_url(running),
        "listen": tuple(map(str, running.addresses)),
        "listen_v3": tuple(map(str, running.v3_addresses)),
        "console": console_url(running),
        "admin_listen": tuple(map(str, running.admin_addresses)),
        "restart_grace_s": settings.limits.restart_grace_ms / 1_000,
        "secrets": tuple(secret.name for secret in settings.secrets),
        "tls": running.tls is not None,
        "client_certificates": settings.tls is not None and settings.tls.client_ca is not None,
    }


def text(running: Service) -> str:
    """Return the startup banner.

    It shows the server's addresses and mode, and an example command to try.
    """
    settings = running.settings
    kind = "TLS" if running.tls is not None else "no TLS"
    if settings.tls is not None and settings.tls.client_ca is not None:
        kind = "TLS with client certificates"
    shown = [f"{a} (no TLS)" if a.is_unix else f"{a} ({kind})" for a in running.addresses]
    rows = [("clients", ", ".join(shown))]
    if running.v3_addresses:
        rows.append(("version 3", ", ".join(map(str, running.v3_addresses))))
        if settings.cluster is None:
            # Only a standalone server shows its fingerprint here. A cluster's fingerprint is logged
            # instead, once the cluster has been created.
            rows.append(("", f"its clients need the fingerprint {FINGERPRINT_STANDALONE.hex()}"))
    rows += [*_mode(running), *_pause(running), ("engine", _lock_table(running))]
    rows += [("secret", _secrets(running)), *_try_it(running)]
    off = "off: it needs --http-token-file" if running.http_addresses else "off"
    rows.append(("console", console_url(running) or off))
    if running.admin_addresses:
        rows.append(("admin", ", ".join(map(str, running.admin_addresses))))
    lines = "".join(f"  {name:<10} {defused(value)}\n" for name, value in rows)
    state = "is ready"
    if settings.cluster is not None:
        state = "has started, and will serve clients as soon as a majority of the nodes is running"
    return f"Ticketing {running.state.version} {state}\n{lines}"


def _mode(running: Service) -> list[tuple[str, str]]:
    settings = running.settings
    cluster = settings.cluster
    new = []
    if _is_new(running):
        what = "the server" if cluster is None else "if all nodes are empty, their new cluster"
        new = [("", f"the directory is new: {what} knows no older tickets, and {_grace(running)}")]
    if cluster is not None:
        text = (
            f"cluster: slot {cluster.slot} of {len(cluster.peers)}; data is in {settings.data_dir}"
        )
        return [("mode", text), *new, ("peers", ", ".join(map(str, running.peer_addresses)))]
    if settings.data_dir is not None:
        text = f"durable: a restart forgets nothing; data is in {settings.data_dir}"
        return [("mode", text), *new]
    return [("mode", f"memory: a restart forgets tickets and queues; {_grace(running)}")]


def _pause(running: Service) -> list[tuple[str, str]]:
    """Return the rows that explain the pause of a server that starts without data."""
    settings = running.settings
    if not settings.limits.restart_grace_ms or (settings.data_dir and not _is_new(running)):
        return []
    how = "with --data-dir off" if settings.cluster is None else "if all nodes start empty with"
    return [
        ("pause", "clients wait that long, because an earlier server's leases may still run"),
        ("", f"a trial skips the pause {how} --restart-grace 0"),
    ]


def _is_new(running: Service) -> bool:
    return running.driver is not None and running.driver.is_new


def _grace(running: Service) -> str:
    grace_ms = running.settings.limits.restart_grace_ms
    if not grace_ms:
        return "grants tickets at once"
    return f"grants nothing for the first {show_duration(grace_ms)}"


def _secrets(running: Service) -> str:
    names = [
        f"{secret.name} for {readable(secret.prefix)}*" if secret.prefix else secret.name
        for secret in running.settings.secrets
    ]
    if not names:
        return "none: every program on this machine can take and release locks"
    return f"set ({', '.join(names)})"


def _lock_table(running: Service) -> str:
    if running.state.engine == "native":
        return "native: the compiled lock table"
    if running.settings.engine == "python":
        return "python: chosen with --engine"
    return f"python: the faster, compiled lock table is missing; {hints.install_compiled_table()}"


def _try_it(running: Service) -> list[tuple[str, str]]:
    """Return the rows with a command that takes a lock, if such a command is known."""
    settings = running.settings
    client = hints.client()
    url: str | None = client_url(running)
    if running.tls is not None:
        # Only the operator knows which authority and host name the certificate needs.
        url = next((f"ticketing+unix://{a.path}" for a in running.addresses if a.is_unix), None)
    is_restricted = any(secret.prefix for secret in settings.secrets[:1])
    if settings.cluster is not None or client is None or url is None or is_restricted:
        return []
    line = f"TICKETING_URL={shlex.quote(url)} {client} run first-lock -- echo I hold first-lock"
    if (path := settings.secret_file) is not None:
        file = shlex.quote(str(path.absolute()))
        return [("try it", f"TICKETING_SECRET_FILE={file} {line}")]
    if settings.secrets:
        return [("try it", line), ("", "in a shell that has the server's TICKETING_SECRET")]
    return [("try it", line)]


def _reachable(address: Address) -> str:
    """Return an address that clients on this machine can use."""
    if not address.is_wildcard:
        return str(address)
    return str(Address("::1" if ":" in address.host else "127.0.0.1", address.port))
