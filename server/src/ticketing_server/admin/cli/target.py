"""Determines which server `ticketing-admin` connects to and which secret it uses."""

import os
import shlex
from argparse import Namespace
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from ticketing_server.admin.cli.errors import USAGE, AdminError
from ticketing_server.settings import hints
from ticketing_server.settings.addresses import Address, parse_address
from ticketing_server.settings.as_written import (
    about_quotes,
    trimmed,
    unexpanded,
    unexpanded_socket,
    variables,
)
from ticketing_server.settings.load import ADMIN_ADDRESS_ENV, ADMIN_SECRET_ENV
from ticketing_server.settings.mix_ups import mistaken_for_secret, secret_for_path
from ticketing_server.settings.permissions import unreadable
from ticketing_server.settings.secrets import (
    Secret,
    check_admin_secrets,
    check_secret,
    read_admin_secret_file,
)

SECRET_FILE_ENV = "TICKETING_ADMIN_SECRET_FILE"
DEFAULT_ADDRESS = "unix:/run/ticketing/admin.sock"
"""Not a TCP port, on which any local user could listen for the secret while the server is down."""
DEFAULT_TIMEOUT_MS = 10_000


@dataclass(frozen=True, slots=True)
class Target:
    """The server to call, and how to connect to it."""

    address: Address
    secret: str = field(default="", repr=False)
    is_tls: bool = False
    ca: Path | None = None
    """A file of trusted CA certificates, or None to use the system's trust store."""
    cert: Path | None = None
    key: Path | None = None
    name: str = ""
    """The name that the server's certificate must contain.

    If this is empty, the host in `address` is used.
    """
    timeout_s: float = DEFAULT_TIMEOUT_MS / 1_000
    flags: tuple[str, ...] = ()
    """The words of the command line that chose this server and the way to connect."""
    secret_source: str = ""
    """The variable or file that `secret` came from, as words for an error message."""

    def command(self) -> str:
        """Return the shell words that start `ticketing-admin` for the same server."""
        return " ".join([hints.program("ticketing-admin"), *map(shlex.quote, self.flags)])

    def in_hints(self, text: str) -> str:
        """Return a message from the server, with its suggested command aimed at that server."""
        return text.replace("; see: ticketing-admin ", f"; see: {self.command()} ", 1)


def target(options: Namespace, env: Mapping[str, str] = os.environ) -> Target:
    """Determine the target server from the command-line options and the environment.

    Raise AdminError if a setting is invalid.
    """
    given = vars(options)
    env = variables(env)
    cert, key = given.get("tls_cert"), given.get("tls_key")
    if (cert is None) != (key is None):
        raise AdminError("--tls-cert and --tls-key must be used together", USAGE)
    address = _address(given.get("address"), env)
    secret, secret_source = _secret(given.get("secret_file"), env)
    made = Target(
        address=address,
        secret=secret,
        is_tls=bool(given.get("tls") or given.get("tls_ca") or cert),
        ca=given.get("tls_ca"),
        cert=cert,
        key=key,
        name=trimmed(given.get("tls_name", "")),
        timeout_s=given.get("timeout", DEFAULT_TIMEOUT_MS) / 1_000,
        flags=_flags(given),
        secret_source=secret_source,
    )
    if made.secret and not made.is_tls and not made.address.is_loopback:
        raise AdminError(
            f"without TLS, others could read the secret on its way to {made.address}; try: --tls-ca"
            " FILE, with the authority that signed the server's certificate",
            USAGE,
        )
    return made


def _flags(given: Mapping[str, object]) -> tuple[str, ...]:
    words = ["--tls"] if given.get("tls") else []
    for name in ("address", "secret_file", "tls_ca", "tls_cert", "tls_key", "tls_name"):
        if name in given:
            words += ["--" + name.replace("_", "-"), str(given[name])]
    return tuple(words)


def _address(text: str | None, env: Mapping[str, str]) -> Address:
    called = "--address" if text is not None else ADMIN_ADDRESS_ENV
    text = trimmed(text or env.get(ADMIN_ADDRESS_ENV, "")) or DEFAULT_ADDRESS
    try:
        return parse_address(text)
    except ValueError as error:
        if problem := unexpanded_socket(text):
            raise AdminError(f"{called}: {problem}", USAGE) from None
        cause = about_quotes(text) or f": {error}"
        raise AdminError(
            f"{called} must be host:port, [v6]:port or unix:/path (got {text!a}{cause})", USAGE
        ) from None


def _secret(path: Path | None, env: Mapping[str, str]) -> tuple[str, str]:
    """Return the first secret in the given file, and where it came from.

    Without a file, fall back to the secret from the environment, or "" if none is set.
    """
    called = "--secret-file" if path is not None else SECRET_FILE_ENV
    text = env.get(ADMIN_SECRET_ENV, "")
    name = trimmed(env.get(SECRET_FILE_ENV, ""))
    if path is None and text:
        called = ADMIN_SECRET_ENV
        if problem := mistaken_for_secret(called, text):
            raise AdminError(problem, USAGE)
    elif path is None and name:
        if problem := secret_for_path(called, name):
            raise AdminError(problem, USAGE)
        if problem := unexpanded(name):
            raise AdminError(f"{called}: {problem}", USAGE)
        path = Path(name)
    try:
        if path is not None:
            return _shown(read_admin_secret_file(path)), f"the file {str(path)!a} ({called})"
        if text:
            secrets = check_admin_secrets((check_secret("default", os.fsencode(text)),))
            if about_quotes(text):
                called += ", whose quotes count as part of the secret"
            elif name:
                called += f", which overrides {SECRET_FILE_ENV}"
            return _shown(secrets), called
    except OSError as error:
        assert path is not None
        advice = about_quotes(str(path))
        if not advice and not isinstance(error, PermissionError):
            advice = "; it must be a copy of the server's --admin-secret-file"
        problem = f"{called}: {str(path)!a} {unreadable(path, error)}{advice}"
        raise AdminError(problem, USAGE) from None
    except ValueError as error:
        raise AdminError(f"{called}: {error}", USAGE) from None
    return "", ""


def _shown(secrets: tuple[Secret, ...]) -> str:
    return secrets[0].value.decode("ascii")
