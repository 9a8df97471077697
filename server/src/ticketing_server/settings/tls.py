"""Loads TLS certificates, and reloads them when the files change.

Each reload creates a new context. Existing connections keep the old one, so they are unaffected. If
a reload fails, the old context stays in use.
"""

import ssl
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from ticketing_server.settings import chains, pem
from ticketing_server.settings.permissions import unreadable
from ticketing_server.settings.table import TlsFiles

_MISMATCHES = ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED")


class TlsError(Exception):
    """Raised if a TLS file can't be used.

    The message identifies the setting and the file, and explains the problem.
    """


class _Loaded(NamedTuple):
    context: ssl.SSLContext
    expires_unix_s: dict[str, float]
    unfit: dict[str, str]
    """A message for each purpose that the port needs, but the chain doesn't allow."""
    warnings: list[str]


class TlsReloader:
    """Holds the current TLS context, and detects changes to the underlying files."""

    def __init__(self, files: TlsFiles) -> None:
        """Load the TLS files, raising TlsError on failure."""
        self.files = files
        self._seen = self._signature()
        self._use(_load(files))

    def reload(self) -> ssl.SSLContext:
        """Reload the TLS files and return the new context.

        If TlsError is raised, the old context stays in use.
        """
        self._seen = self._signature()
        loaded = _load(self.files)
        for purpose, problem in loaded.unfit.items():
            # If the chain in use lacks the purpose too, keeping it would only let it expire.
            if purpose not in self._unfit:
                raise TlsError(problem)
        self._use(loaded)
        return self.context

    def _use(self, loaded: _Loaded) -> None:
        self.context, self.expires_unix_s, self._unfit, self.warnings = loaded

    def changed(self) -> bool:
        """Return whether any TLS file has changed since the last load attempt."""
        return self._signature() != self._seen

    def _signature(self) -> tuple[tuple[int, int, int] | None, ...]:
        return tuple(_identity(path) for path in self.files.paths())


def check_for_reload(files: TlsFiles) -> None:
    """Raise TlsError if a server with a working certificate would refuse to load these files."""
    if problems := [*_load(files).unfit.values()]:
        raise TlsError(problems[0])


def _identity(path: Path) -> tuple[int, int, int] | None:
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_mtime_ns, found.st_size, found.st_ino


def _unfit(files: TlsFiles, chain: bytes) -> dict[str, str]:
    flag = f"--{files.prefix}tls-cert"
    needed = [chains.SERVER_AUTH]
    result = "so clients refuse it; use one with serverAuth"
    if files.prefix == "peer-":
        needed.append(chains.CLIENT_AUTH)
        result = (
            "so other nodes refuse it; use one with serverAuth and clientAuth, from your own"
            " authority if a public one doesn't issue both"
        )
    problems = {purpose: chains.missing_purpose(chain, purpose) for purpose in needed}
    return {
        purpose: f"{flag}: {str(files.cert)!r} {problem}, {result}"
        for purpose, problem in problems.items()
        if problem
    }


def _load(files: TlsFiles) -> _Loaded:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_COMPRESSION | ssl.OP_NO_RENEGOTIATION
    # Disable session resumption. A resumed session skips the client certificate check, so a client
    # could still connect after its CA had been removed from the trusted list. Connections are
    # long-lived, so resumption would save little time anyway.
    context.options |= ssl.OP_NO_TICKET
    context.num_tickets = 0
    chain = _load_chain(context, files)
    unfit = _unfit(files, chain)
    expires = _expiry("server", chain)
    found = [*unfit.values()]
    if files.client_ca is not None:
        authorities = _load_authorities(context, files)
        if pem.has_revocation_list(authorities):
            found.append(
                f"{files.ca_flag}: {str(files.client_ca)!r} contains a revocation list, which the"
                " server ignores, so revoked certificates still work; to lock one out, remove its"
                " authority from the file"
            )
        context.verify_mode = ssl.CERT_REQUIRED
        expires |= _expiry("client_ca", authorities)
    return _Loaded(context, expires, unfit, found)


def dial_context(files: TlsFiles) -> ssl.SSLContext:
    """Return the TLS context for outgoing connections to other nodes.

    This function assumes that a `TlsReloader` has already validated the files.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    _load_chain(context, files)
    _load_authorities(context, files)
    return context


def _load_chain(context: ssl.SSLContext, files: TlsFiles) -> bytes:
    """Add the chain and its key to a context, and return the contents of the chain's file."""
    cert_flag, key_flag = f"--{files.prefix}tls-cert", f"--{files.prefix}tls-key"
    cert, key = repr(str(files.cert)), repr(str(files.key))
    chain = _read(cert_flag, files.cert)
    _blocks(cert_flag, files.cert, chain)
    private = _read(key_flag, files.key)
    try:
        with (
            _tidied(cert_flag, files.cert, chain) as cert_path,
            _tidied(key_flag, files.key, private) as key_path,
        ):
            # The file may change after it was read, and OpenSSL must never prompt for a password.
            context.load_cert_chain(cert_path, key_path, password="")
    except OSError as error:
        if problem := chains.wrong_order(chain, private):
            raise TlsError(f"{cert_flag}: {cert} {problem}") from None
        reason = error.reason if isinstance(error, ssl.SSLError) else ""
        if reason in _MISMATCHES:
            raise TlsError(f"{key_flag}: {key} does not belong to {cert}") from None
        if reason is None:
            # OpenSSL has already parsed each certificate, so the key is what it can't parse.
            raise TlsError(f"{key_flag}: {key} is damaged, or in an unknown format") from None
        raise TlsError(
            f"{cert_flag} and {key_flag} must be a certificate chain and its key in PEM format (got"
            f" {cert} and {key}: {_reason(error)})"
        ) from None
    return chain


def _load_authorities(context: ssl.SSLContext, files: TlsFiles) -> bytes:
    """Add the authorities to a context, and return the contents of their file."""
    assert files.client_ca is not None
    content = _read(files.ca_flag, files.client_ca)
    try:
        with _tidied(files.ca_flag, files.client_ca, content) as path:
            context.load_verify_locations(cafile=path)
    except OSError as error:
        raise TlsError(
            f"{files.ca_flag} must be a file with certificates in PEM format (got"
            f" {str(files.client_ca)!r}: {_reason(error)})"
        ) from None
    return content


def _read(flag: str, path: Path) -> bytes:
    try:
        return pem.read(path)
    except OSError as error:
        raise TlsError(f"{flag}: {str(path)!r} {unreadable(path, error)}") from None


def _blocks(flag: str, path: Path, content: bytes) -> list[bytes]:
    """Return a file's tidy blocks. `flag` tells a key from a chain and from authorities."""
    try:
        if flag.endswith("-key"):
            return [pem.key(content)]
        return pem.tidy(content, is_chain=flag.endswith("-cert"))
    except pem.PemError as error:
        raise TlsError(f"{flag}: {str(path)!r} {error}") from None


@contextmanager
def _tidied(flag: str, path: Path, content: bytes) -> Iterator[Path]:
    try:
        with pem.tidied(path, content, _blocks(flag, path, content)) as tidy:
            yield tidy
    except pem.PemError as error:
        raise TlsError(f"{flag}: {str(path)!r} {error}") from None


def read_for_grpc(flag: str, path: Path) -> bytes:
    """Return a PEM file's contents in a form of which gRPC skips nothing, or raise TlsError."""
    return b"".join(_blocks(flag, path, _read(flag, path)))


def _reason(error: OSError) -> str:
    if isinstance(error, ssl.SSLError):
        return (error.reason or "not PEM").lower().replace("_", " ")
    return error.strerror or str(error)


def _expiry(use: str, content: bytes) -> dict[str, float]:
    """Return the earliest expiry in a file as a Unix timestamp in seconds, under the key `use`."""
    from cryptography import x509

    ends = []
    for block in pem.certificates(content):
        # OpenSSL has accepted the file. The stricter parser must not keep the server from starting.
        with suppress(ValueError, x509.InvalidVersion), warnings.catch_warnings(action="ignore"):
            ends.append(x509.load_der_x509_certificate(block).not_valid_after_utc.timestamp())
    return {use: min(ends)} if ends else {}
