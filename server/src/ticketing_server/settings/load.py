"""Converts flags and environment variables to `Settings`. All settings are checked before the
server starts."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from difflib import get_close_matches
from importlib.util import find_spec
from pathlib import Path

from ticketing_server.protocol.formats_gen import IDENTITY_FILE
from ticketing_server.settings import access, hints
from ticketing_server.settings.addresses import Address
from ticketing_server.settings.as_written import expanded, trimmed, unexpanded, unwrapped
from ticketing_server.settings.cluster import (
    CLUSTER_SECRET_ENV,
    check_cluster,
    check_data_dir,
    cluster_of,
    cluster_warnings,
    with_cluster_defaults,
)
from ticketing_server.settings.disk_size import small_disk_warnings
from ticketing_server.settings.memory import with_max_memory
from ticketing_server.settings.open_ports import open_ports
from ticketing_server.settings.permissions import unreadable
from ticketing_server.settings.secrets import (
    Secret,
    check_admin_secrets,
    read_admin_secret_file,
    read_secret_file,
    read_token_file,
    weak_secrets,
)
from ticketing_server.settings.sources import (
    Given,
    SettingsError,
    gather,
    make_secret,
    read_file,
    secrets_of,
    shown,
    tls_files,
    value_of,
)
from ticketing_server.settings.table import BY_NAME, ENV_PREFIX, SETTINGS, Settings

__all__ = ["Given", "SettingsError", "gather", "load"]

SECRET_ENV = "TICKETING_SECRET"
ADMIN_SECRET_ENV = "TICKETING_ADMIN_SECRET"
ADMIN_ADDRESS_ENV = "TICKETING_ADMIN_ADDRESS"
_OTHER_ENV = {
    "TICKETING_URL",
    "TICKETING_NAME",
    SECRET_ENV,
    ADMIN_SECRET_ENV,
    ADMIN_ADDRESS_ENV,
    CLUSTER_SECRET_ENV,
    "TICKETING_CA_FILE",
    "TICKETING_CLIENT_CERT_FILE",
    "TICKETING_CLIENT_KEY_FILE",
}


def load(given: Given) -> Settings:
    """Validate all settings and read the secret files.

    Raise SettingsError if a setting is invalid.
    """
    values = {name: value_of(given, name) for name in BY_NAME}
    _check_paths(given, values)
    limits = {s.limit: values[s.name] for s in SETTINGS if s.limit}
    settings = Settings(
        listen=values["listen"],
        listen_v3=values["listen-v3"],
        http_listen=_http_listen(given, values["listen"], values["http-listen"]),
        http_host=values["http-host"] or (),
        http_token_file=values["http-token-file"],
        http_token=_read_token(given, values["http-token-file"]),
        secret_file=values["secret-file"],
        secrets=_read_secrets(given, values["secret-file"]),
        tls=tls_files(given, values),
        data_dir=values["data-dir"],
        cluster=cluster_of(given, values),
        failover_grace_ms=values["failover-grace"],
        admin_listen=values["admin-listen"],
        admin_secret_file=values["admin-secret-file"],
        admin_secrets=_read_admin_secrets(given, values["admin-secret-file"]),
        admin_tls=tls_files(given, values, "admin-"),
        limits=replace(Settings().limits, **limits),
        log_format=values["log-format"],
        log_level=values["log-level"],
        loop=values["loop"],
        engine=values["engine"],
        ready_file=values["ready-file"],
        access_file=values["access-file"],
    )
    settings = _with_access(given, settings)
    settings = with_cluster_defaults(given, values, settings)
    check_data_dir(given, settings)
    check_cluster(given, settings)
    _check_reachable(given, settings)
    _check_admin(given, settings)
    if settings.ready_file is not None and not settings.ready_file.absolute().parent.is_dir():
        raise given.refusal(
            f"{given.called('ready-file')} must be in a directory that exists (got"
            f" {shown(str(settings.ready_file))})",
            {"ready-file": settings.ready_file.name},
        )
    if settings.ready_file is not None and settings.ready_file.is_dir():
        raise given.refusal(
            f"{given.called('ready-file')} must be a file, not a directory (got"
            f" {shown(str(settings.ready_file))})",
            {"ready-file": str(settings.ready_file / "ready")},
        )
    # The warning about a small disk depends on the limits that this derives.
    settings = with_max_memory(given, settings, values["max-memory"])
    return replace(settings, warnings=(*_warnings(given, settings), *settings.warnings))


def _check_paths(given: Given, values: Mapping[str, object]) -> None:
    """Raise an error if a path has a `~` or a variable that nothing expanded."""
    problems = {
        name: unexpanded(given.text(name))
        for name, value in values.items()
        if isinstance(value, Path) and (values["admin-listen"] or not name.startswith("admin-tls-"))
    }
    real = {name: expanded(given.text(name)) for name in problems if problems[name]}
    if real:
        first = next(iter(real))
        text = f"{given.called(first)}: {problems[first]}"
        raise given.refusal(text, real) if all(real.values()) else SettingsError(text)


def _http_listen(
    given: Given, listen: tuple[Address, ...], http_listen: tuple[Address, ...]
) -> tuple[Address, ...]:
    """Return the addresses that the HTTP server listens on.

    If every TCP client address uses port 0 (any free port), the HTTP port also defaults to 0.
    """
    tcp = [address for address in listen if not address.is_unix]
    if given.source("http-listen") == "default" and tcp and not any(a.port for a in tcp):
        return (replace(http_listen[0], port=0),)
    return http_listen


def _read_secrets(given: Given, path: Path | None) -> tuple[Secret, ...]:
    return secrets_of(given, path, "secret-file", SECRET_ENV, read_secret_file, tuple)


def _with_access(given: Given, settings: Settings) -> Settings:
    """Read the access file, if there is one, and give each secret its prefix."""
    path = settings.access_file
    if path is None:
        return settings
    called = given.called("access-file")
    if not settings.secrets:
        raise SettingsError(
            f"{called} gives keys to secrets, but the server has none; set --secret-file too"
        )
    try:
        rules = access.read_access_file(path)
        secrets = access.restrict(settings.secrets, rules)
        if problems := access.without_rule(secrets, rules):
            raise ValueError("; ".join(problems))
        for what, values in settings.privileged.items():
            access.check_apart(secrets, what, values)
    except OSError as error:
        raise SettingsError(f"{called}: {shown(str(path))} {unreadable(path, error)}") from None
    except ValueError as error:
        raise SettingsError(f"{called} {shown(str(path))}: {error}") from None
    return replace(settings, secrets=secrets, rules=rules)


def _read_admin_secrets(given: Given, path: Path | None) -> tuple[Secret, ...]:
    read = read_admin_secret_file
    check = check_admin_secrets
    return secrets_of(given, path, "admin-secret-file", ADMIN_SECRET_ENV, read, check)


def _read_token(given: Given, path: Path | None) -> str:
    if path is None:
        return ""
    token: str = read_file(
        given,
        "http-token-file",
        read_token_file,
        path,
        "one token of 16 to 1,024 printable ASCII characters without spaces",
    )
    return token


def _check_reachable(given: Given, settings: Settings) -> None:
    """Raise an error if other machines can reach the server and its settings are unsafe.

    A server that other machines can reach needs a secret and an explicit restart grace period.
    """
    for name, addresses in (("listen", settings.listen), ("listen-v3", settings.listen_v3)):
        exposed = [address for address in addresses if not address.is_loopback]
        if not exposed:
            continue
        reasons: list[str] = []
        changes: dict[str, str | None] = {}
        before = ""
        if not settings.secrets:
            reasons.append("a secret (--secret-file), because anyone could take and release locks")
            changes["secret-file"] = BY_NAME["secret-file"].example
            before = make_secret(BY_NAME["secret-file"].example)
        if settings.data_dir is None and given.source("restart-grace") == "default":
            reasons.append(
                "a value for --restart-grace, because a restart forgets all tickets: the longest"
                " lease of your clients is safe, 0 grants at once. With --data-dir, a restart"
                " forgets nothing"
            )
            changes["restart-grace"] = BY_NAME["restart-grace"].example
        if reasons:
            raise given.refusal(
                f"{given.called(name)} {exposed[0]}: other machines may connect, so the server"
                f" needs {'; and '.join(reasons)}",
                changes,
                before,
            )


def _check_admin(given: Given, settings: Settings) -> None:
    """Raise an error if admin access would be insecure, or if gRPC is not installed."""
    if not settings.admin_listen:
        return
    modules = ("grpc", "grpc_health", "grpc_reflection", "google.protobuf")
    if not all(map(_is_installed, modules)):
        raise SettingsError(
            f"{given.called('admin-listen')} needs the gRPC packages, which are not installed\n"
            f"  try: {hints.install_extra('admin')}"
        )
    exposed = [address for address in settings.admin_listen if not address.is_loopback]
    if not exposed:
        return
    reasons: list[str] = []
    changes: dict[str, str | None] = {}
    before = ""
    tls = settings.admin_tls
    if tls is None:
        reasons.append("TLS (--admin-tls-cert, --admin-tls-key)")
        changes |= {name: BY_NAME[name].example for name in ("admin-tls-cert", "admin-tls-key")}
    if not settings.admin_secrets and (tls is None or tls.client_ca is None):
        reasons.append(
            "a secret (--admin-secret-file) or client certificates (--admin-tls-client-ca),"
            " because anyone could end tickets"
        )
        changes["admin-secret-file"] = BY_NAME["admin-secret-file"].example
        before = make_secret(BY_NAME["admin-secret-file"].example)
    if reasons:
        raise given.refusal(
            f"{given.called('admin-listen')} {exposed[0]}: other machines may connect, so the"
            f" server needs {'; and '.join(reasons)}",
            changes,
            before,
        )


def _is_installed(module: str) -> bool:
    try:
        return find_spec(module) is not None
    except ModuleNotFoundError:
        return False


def _unused_data(state_directories: str) -> list[str]:
    """Return a warning if the service's state directory, or a folder in it, has a server's data."""
    for state in map(Path, filter(None, state_directories.split(os.pathsep))):
        with suppress(OSError):
            for folder in (state, *state.iterdir()):
                if os.path.exists(folder / IDENTITY_FILE):
                    return [
                        f"{folder} has a server's data, but this server runs in memory, and may"
                        " grant keys that are still held; set TICKETING_DATA_DIR to use the data"
                    ]
    return []


def _warnings(given: Given, settings: Settings) -> list[str]:
    found = weak_secrets(settings.secrets) + cluster_warnings(settings)
    found += access.without_secret(settings.secrets, settings.rules) + open_ports(settings)
    if settings.secret_file is not None and settings.secret_file.stat().st_mode & 0o007:
        found.append(f"every user of this machine can read or write {settings.secret_file}")
    exposed = [a for a in settings.listen if not a.is_loopback] if settings.tls is None else []
    exposed += [a for a in settings.listen_v3 if not a.is_loopback]
    found += [f"other machines may reach {a}, which does not use TLS" for a in exposed]
    if settings.tls is not None and all(address.is_unix for address in settings.listen):
        found.append("--tls-cert has no effect, because --listen has no TCP address")
    if not settings.admin_listen and given.source("admin-tls-cert") != "default":
        called = given.called("admin-tls-cert")
        found.append(f"{called} has no effect, because --admin-listen is off")
    if not (settings.admin_listen or settings.http_listen) and settings.admin_secret_file:
        called = given.called("admin-secret-file")
        found.append(f"{called} has no effect, because --admin-listen and --http-listen are off")
    if not settings.http_token and not all(a.is_loopback for a in settings.http_listen):
        found.append("other machines can't open /status, because there is no --http-token-file")
    for name in (SECRET_ENV, ADMIN_SECRET_ENV, CLUSTER_SECRET_ENV):
        if (text := given.env.get(name, "")) != unwrapped(text):
            found.append(
                f"{name} has white space, quotes or a comment around it, which count as part of"
                " the secret"
            )
    if settings.data_dir is None:
        found += _unused_data(given.env.get("STATE_DIRECTORY", ""))
    else:
        found += small_disk_warnings(settings.data_dir, settings.limits)
    known = {setting.env for setting in SETTINGS} | _OTHER_ENV
    for name in sorted(given.env):
        if name.startswith(ENV_PREFIX) and trimmed(name) not in known:
            close = get_close_matches(name, known, n=1, cutoff=0.85)
            found += [f"{name} is not a setting; did you mean {near}?" for near in close]
    return found
