"""What the two transports of `ticketing-admin` share: their interface, TLS files and errors."""

import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple, Protocol

from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli.errors import NO_ANSWER, REFUSED, USAGE, AdminError, NotFound
from ticketing_server.admin.cli.target import DEFAULT_ADDRESS, Target
from ticketing_server.driver.logger import defused
from ticketing_server.settings import chains
from ticketing_server.settings.addresses import Address
from ticketing_server.settings.tls import TlsError, read_for_grpc

SERVICE = pb.DESCRIPTOR.services_by_name["Admin"].full_name
NOT_LISTENING = (ConnectionRefusedError, FileNotFoundError)
_DETAILS_CHARS_MAX = 300


class Transport(Protocol):
    """Sends serialised messages to one server. Thread-safe. A failed call raises AdminError."""

    def call(self, name: str, request: bytes) -> bytes:
        """Make a call that has one response."""

    def stream(self, name: str, request: bytes) -> Iterator[bytes]:
        """Make a call, and yield its responses as they arrive."""


class Pems(NamedTuple):
    """The tidied contents of the TLS files, which are read only once because they may be pipes."""

    ca: bytes | None
    key: bytes | None
    cert: bytes | None


def read_pems(target: Target) -> Pems:
    """Read the target's TLS files, raising AdminError if one is unusable."""
    ca = target.ca
    if ca is None and (system := ssl.get_default_verify_paths().cafile) is not None:
        ca = Path(system)
    return Pems(
        _read("--tls-ca", ca), _read("--tls-key", target.key), _read("--tls-cert", target.cert)
    )


def own_certificate_problem(target: Target, pems: Pems) -> str:
    """Return why no server would accept --tls-cert and --tls-key, or nothing."""
    if pems.cert is None or pems.key is None:
        return ""
    cert, key = repr(str(target.cert)), repr(str(target.key))
    if problem := chains.wrong_order(pems.cert, pems.key):
        return f"--tls-cert: {cert} {problem}"
    if chains.fits(pems.cert, pems.key)[0] is False:
        return f"--tls-key: {key} does not belong to {cert}"
    problem = chains.missing_purpose(pems.cert, chains.CLIENT_AUTH)
    return problem and f"--tls-cert: {cert} {problem}, so servers refuse it"


def refused(target: Target, code: str, text: str) -> AdminError:
    """Return the error for a server's refusal. `code` is the name of a gRPC status code."""
    text = one_line(text)
    if code == "UNIMPLEMENTED":
        return AdminError(
            f"{target.address} doesn't know this call; it may be another gRPC service or an older"
            " server; check that --address is the server's --admin-listen",
            REFUSED,
        )
    if code == "UNAUTHENTICATED" and target.secret:
        text += f". The secret came from {target.secret_source}"
    kind = NotFound if code == "NOT_FOUND" else AdminError
    return kind(target.in_hints(text) or f"{target.address} answered {code}", REFUSED)


def timed_out(target: Target) -> AdminError:
    """Return the error for a call that has used up its time."""
    dns = ", or DNS may be slow" if target.address.is_name else ""
    return AdminError(
        f"{target.address} did not answer within {target.timeout_s:g} s; the server may be"
        f" suspended or busy{dns}; try: --timeout 60s",
        NO_ANSWER,
    )


def went_away(where: Address) -> AdminError:
    """Return the error for a connection that ended during a call."""
    return AdminError(
        f"{where} went away before it finished answering, so the command may or may not have taken"
        " effect; check the server's log",
        NO_ANSWER,
    )


def cant_connect(where: Address, error: OSError) -> AdminError:
    """Return the error for a connection that couldn't be opened."""
    advice = ""
    if isinstance(error, NOT_LISTENING) and str(where) == DEFAULT_ADDRESS:
        advice = (
            f"; if the server is running, add {where} to its TICKETING_ADMIN_LISTEN and restart it,"
            " or name its admin port with --address"
        )
    elif isinstance(error, NOT_LISTENING):
        advice = f"; start the server with --admin-listen {where}, or set --address"
    elif isinstance(error, PermissionError) and where.is_unix:
        advice = "; run the command as root, or as the user that runs the server"
    elif isinstance(error, (socket.gaierror, TimeoutError)):
        advice = "; check --address"
    return AdminError(f"can't connect to {where} ({error.strerror or error}){advice}", NO_ANSWER)


def one_line(text: str) -> str:
    """Return another program's text in a form that is short and safe to print."""
    shown = defused(text.strip().replace("\n", " "))
    return shown if len(shown) <= _DETAILS_CHARS_MAX else shown[:_DETAILS_CHARS_MAX] + "…"


def _read(flag: str, path: Path | None) -> bytes | None:
    if path is None:
        return None
    try:
        return read_for_grpc(flag, path)
    except TlsError as error:
        raise AdminError(str(error), USAGE) from None
