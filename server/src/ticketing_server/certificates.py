"""`ticketing-server certificates`: generates TLS certificates and keys.

The command creates an authority, and certificates for both servers and clients.
"""

import argparse
import os
import re
import stat
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import NoReturn

from ticketing_server.settings import hints
from ticketing_server.settings.as_written import trimmed, unexpanded
from ticketing_server.settings.permissions import is_present

AUTHORITY_DAYS = 3_650
CERTIFICATE_DAYS = 730
_AUTHORITY = ("ca.pem", "ca.key")
_ISSUED = ("server.pem", "server.key", "client.pem", "client.key")
_HOST_NAME = re.compile(r"(\*\.)?[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?(\.[A-Za-z0-9_-]+)*\Z")
_HOST_NAME_LENGTH_MAX = 253
_CLIENT_PORT = 5225

CLIENT_LINES = {
    "Python": ('client = ticketing.connect(tls=ticketing.TlsOptions(ca_file="ca.pem"))',),
    "Go": (
        'authority, err := os.ReadFile("ca.pem")',
        "pool := x509.NewCertPool()",
        "pool.AppendCertsFromPEM(authority)",
        'client, err := ticketing.Dial(ctx, "", ticketing.TLS(&tls.Config{RootCAs: pool}))',
    ),
    "JavaScript": ('const client = await connect({ tls: { caFile: "ca.pem" } });',),
    "Rust": (
        'let tls = Tls::new().ca_file("ca.pem");',
        "let client = Client::builder().tls(tls).connect().await?;",
    ),
    "Ruby": ("client = Ticketing.connect(tls: { ca_file: 'ca.pem' })",),
    "C": (
        "ticketing_options options = TICKETING_OPTIONS;",
        'options.tls_ca = "ca.pem";',
        "ticketing_connect(NULL, &options, &client, &error);",
    ),
    "Java": ('var client = TicketingClient.builder().tlsAuthority(Path.of("ca.pem")).build();',),
    "C#": (
        'var authorities = new X509Certificate2Collection(new X509Certificate2("ca.pem"));',
        "var options = new ClientOptions { Tls = new TlsOptions { Authorities = authorities } };",
        "var client = await TicketingClient.ConnectAsync(options: options);",
    ),
}
"""A code snippet for each language, showing how to connect over TLS.

The client reads the server addresses from TICKETING_URL.
"""


class CertificatesError(Exception):
    """Raised if the certificates can't be created.

    The message explains the problem and how to fix it.
    """


@dataclass(frozen=True, slots=True)
class _Request:
    folder: Path
    hosts: tuple[str, ...]
    renew: bool


def run(words: Sequence[str]) -> str:
    """Create the requested files, and return instructions for using them.

    If the authority expires before the new certificates, print a warning to standard error.
    """
    request = _parse(words)
    try:
        _check_files(request)
        # Other users can't open the temporary directory, so the private keys are never exposed.
        # Existing files are replaced only after all new files have been created.
        request.folder.mkdir(mode=0o755, parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=request.folder, prefix=".making-") as name:
            issued_end, authority_end = _make(Path(name), request)
    except OSError as error:
        raise CertificatesError(f"{error.filename or request.folder}: {error.strerror}") from None
    if authority_end < issued_end:
        verb = "expired" if authority_end < datetime.now(UTC) else "expires"
        print(
            f"ticketing-server: warning: the authority in ca.pem {verb} on {authority_end.date()},"
            " and its certificates don't work after that day; make a new authority in another"
            " directory",
            file=sys.stderr,
        )
    return _advice(request, min(issued_end, authority_end))


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise CertificatesError(f"{message}\n  try: {hints.program()} certificates --help")


def _parse(words: Sequence[str]) -> _Request:
    parser = _Parser(
        prog="ticketing-server certificates",
        description="Create a certificate authority, and certificates for servers and clients.",
        epilog="All nodes of a cluster share one server certificate, which they also use to connect"
        " to each other.",
        allow_abbrev=False,
    )
    parser.add_argument("folder", metavar="DIR", help="the directory for the files")
    parser.add_argument(
        "--host",
        action="append",
        required=True,
        help="a host name or IP address under which clients or nodes reach a server; repeat it for"
        " each node and each name",
    )
    parser.add_argument(
        "--renew",
        action="store_true",
        help="keep the authority in DIR, and replace the certificates of servers and clients",
    )
    given = parser.parse_args(list(words))
    if problem := unexpanded(given.folder):
        raise CertificatesError(problem)
    hosts = [trimmed(host) for text in given.host for host in text.split(",")]
    checked = tuple(dict.fromkeys(map(_checked_host, hosts)))
    return _Request(Path(given.folder), checked, given.renew)


def _checked_host(text: str) -> str:
    try:
        return str(ip_address(text))
    except ValueError:
        if _HOST_NAME.match(text) and len(text) <= _HOST_NAME_LENGTH_MAX:
            return text
    raise CertificatesError(
        f"--host must be a host name or an IP address, without a port (got {text!a})"
    )


def _check_files(request: _Request) -> None:
    """Check that the output folder is in the right state for the request.

    Without `--renew`, none of the output files may exist yet. With `--renew`, the certificate
    authority's files must exist.
    """
    present = [name for name in (*_AUTHORITY, *_ISSUED) if is_present(request.folder / name)]
    if request.renew:
        missing = [name for name in _AUTHORITY if name not in present]
        if missing:
            raise CertificatesError(
                f"--renew needs an authority, but there is no {' and no '.join(missing)} in"
                f" {request.folder}"
            )
    elif present:
        raise CertificatesError(
            f"{request.folder} already contains {', '.join(present)}\n  try: another directory, or"
            " --renew, which keeps the authority and replaces the other certificates"
        )


def _make(work: Path, request: _Request) -> tuple[datetime, datetime]:
    """Create the files, and return when the new certificates and the authority expire."""
    from ticketing_server.authority import issue, load_authority, new_authority

    if request.renew:
        try:
            authority = load_authority(*(request.folder / name for name in _AUTHORITY))
        except ValueError as error:
            raise CertificatesError(str(error)) from None
    else:
        authority = new_authority("Ticketing ca", timedelta(days=AUTHORITY_DAYS))
        authority.save(work, "ca")
    valid_for = timedelta(days=CERTIFICATE_DAYS)
    # The nodes of a cluster are each other's clients.
    server = issue(authority, "Ticketing server", request.hosts, ("server", "client"), valid_for)
    server.save(work, "server")
    issue(authority, "Ticketing client", (), ("client",), valid_for).save(work, "client")
    names = _ISSUED if request.renew else (*_AUTHORITY, *_ISSUED)
    for name in names:
        _set_access(work / name, request.folder / name)
    for name in names:
        (work / name).replace(request.folder / name)
    return server.certificate.not_valid_after_utc, authority.certificate.not_valid_after_utc


def _set_access(new: Path, old: Path) -> None:
    """Give a new file the same owner, group and mode as the file it will replace.

    This ensures that the server can still read its key after renewal, even if it runs as a
    different user.
    """
    try:
        replaced = old.stat()
    except FileNotFoundError:
        if new.suffix == ".pem":
            new.chmod(0o644)
        return
    new.chmod(stat.S_IMODE(replaced.st_mode))
    if sys.platform == "win32":
        return
    try:
        os.chown(new, replaced.st_uid, replaced.st_gid)
    except PermissionError:
        raise CertificatesError(
            f"only root can replace {old} and keep its owner and group"
            "\n  try: the same command as root"
        ) from None


def _advice(request: _Request, end: datetime) -> str:
    names = [host for host in request.hosts if not host.startswith("*")]
    shown = [f"[{host}]" if ":" in host else host for host in names] or ["HOST"]
    url = f"ticketings://{','.join(f'{host}:{_CLIENT_PORT}' for host in shown)}"
    width = max(map(len, CLIENT_LINES)) + 2
    lines = "".join(
        f"  {language if number == 0 else '':<{width}}{line}\n"
        for language, code in CLIENT_LINES.items()
        for number, line in enumerate(code)
    )
    return f"""\
Certificates for {", ".join(request.hosts)} are in {request.folder}.
They are valid until {end.date()}; --renew makes new ones.

  ca.pem                  copy it to every server and every client
  server.pem, server.key  copy them to every server
  client.pem, client.key  for clients, if the servers ask for certificates (--tls-client-ca ca.pem)
  ca.key                  signs new certificates: keep it in a safe place, but not on a server

Add to the command of each server, with the paths of the copies:
  --tls-cert server.pem --tls-key server.key
In a cluster, add for the connections between the nodes:
  --peer-tls-cert server.pem --peer-tls-key server.key --peer-tls-ca ca.pem

Clients find the servers and the secret in the environment:
  export TICKETING_URL={url} TICKETING_SECRET=...
and connect like this:
{lines}"""
