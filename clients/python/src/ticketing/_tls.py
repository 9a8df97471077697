"""TLS options, contexts and sessions. This module is imported only if a client uses TLS."""

import os
import re
import ssl
import stat
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from ticketing._host.environment import unexpanded_hint, variable
from ticketing._host.hidden import hiding_variables
from ticketing._wire.constants_gen import TLS_FILE_BYTES_MAX
from ticketing.errors import InvalidArgumentError

_READ_BYTES = 32 * 1024
_VARIABLES = {
    "ca_file": "TICKETING_CA_FILE",
    "cert_file": "TICKETING_CLIENT_CERT_FILE",
    "key_file": "TICKETING_CLIENT_KEY_FILE",
}
_HIDDEN_BLOCK = rb"(?<!\A)(?<!-----\n)(?<!-----\r\n)\xef\xbb\xbf-----BEGIN "
"""OpenSSL drops a byte order mark only at the start of a file, or right after a block."""
_WRONG_NAME = frozenset((62, 64))
"""OpenSSL error codes for a certificate with the wrong host name or IP address."""
_UNKNOWN_AUTHORITY = frozenset((2, 18, 19, 20, 21))
"""OpenSSL error codes for a certificate whose issuer is unknown or untrusted."""


@dataclass(frozen=True, slots=True)
class TlsOptions:
    """TLS options. If you need more control, use an `ssl.SSLContext` instead.

    - `ca_file`: a PEM file with the certificate authorities to trust, instead of the system's;
      default: TICKETING_CA_FILE
    - `cert_file`, `key_file`: the client's certificate and private key, if the server requires
      them; default: TICKETING_CLIENT_CERT_FILE and TICKETING_CLIENT_KEY_FILE
    - `key_password`: the password for the private key
    - `server_name`: the name expected in the server's certificate, if not the URL's host

    The client uses TLS 1.2 or newer, and reads the files again for each new connection. If they
    have become unusable, it warns and keeps what it read last.
    """

    ca_file: str | os.PathLike[str] | None = None
    cert_file: str | os.PathLike[str] | None = None
    key_file: str | os.PathLike[str] | None = None
    key_password: str | None = field(default=None, repr=False)
    server_name: str | None = None

    @hiding_variables()
    def context(self) -> ssl.SSLContext:
        """Return an SSL context. Raise InvalidArgumentError if a file is missing or invalid."""
        contents = _read_files(self)
        if self.key_file is not None and self.cert_file is None:
            raise InvalidArgumentError(
                "tls: key_file needs a cert_file (or TICKETING_CLIENT_CERT_FILE)"
            )
        try:
            context = ssl.create_default_context(cafile=self.ca_file)
        except (OSError, ValueError) as error:
            text = _pem_fault(self, contents, "ca_file") or f"tls: ca_file {self.ca_file}: {error}"
            raise InvalidArgumentError(text) from error
        # The strict check refuses an authority from a plain `openssl req -x509`, which the other
        # clients and the servers accept.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        if self.cert_file is not None:
            try:
                context.load_cert_chain(self.cert_file, self.key_file, self.key_password)
            except (OSError, ValueError) as error:
                raise InvalidArgumentError(
                    _pem_fault(self, contents, "cert_file")
                    or _pem_fault(self, contents, "key_file")
                    or f"tls: cert_file {self.cert_file}, key_file {self.key_file}: {error}"
                ) from error
        return context


def _described(options: TlsOptions, option: str) -> str:
    """Return how an error names a file: by its variable if that has this path, or by its option."""
    path, name = getattr(options, option), _VARIABLES[option]
    named = variable(name)
    source = name if named and Path(named).absolute() == Path(path).absolute() else option
    return f"tls: {source} {os.fspath(path)!r}"


def _read_files(options: TlsOptions) -> dict[str, bytes]:
    """Return each file's content by option. Raise InvalidArgumentError if one is refused."""
    given = [option for option in _VARIABLES if getattr(options, option) is not None]
    return {option: _read_file(options, option) for option in given}


def _read_file(options: TlsOptions, option: str) -> bytes:
    """Return a file's content, unless OpenSSL would skip a part of it because of its encoding."""
    path = getattr(options, option)
    what = _described(options, option)
    try:
        if not stat.S_ISREG(os.stat(path).st_mode):
            raise InvalidArgumentError(f"{what} is not a file")
        with open(path, "rb") as file:
            content = file.read(TLS_FILE_BYTES_MAX + 1)
    except FileNotFoundError, NotADirectoryError:
        hint = unexpanded_hint(os.fspath(path))
        raise InvalidArgumentError(f"{what} is not a file{hint}") from None
    except OSError as error:
        raise InvalidArgumentError(f"{what} can't be read: {error.strerror}") from error
    if len(content) > TLS_FILE_BYTES_MAX:
        raise InvalidArgumentError(f"{what} is larger than {TLS_FILE_BYTES_MAX >> 20} MiB")
    if b"\0" in content:
        raise InvalidArgumentError(f"{what} contains NUL; save the file as UTF-8 in PEM format")
    if re.search(_HIDDEN_BLOCK, content):
        raise InvalidArgumentError(
            f"{what} has a byte order mark that would hide a block; remove the mark"
        )
    return content


def _pem_fault(options: TlsOptions, contents: dict[str, bytes], option: str) -> str | None:
    """Explain why OpenSSL refused a file, if the cause is the way in which it was saved."""
    content = contents.get(option, b"")
    if re.search(rb"(?m)^[ \t]+-----(BEGIN|END) ", content):
        return f"{_described(options, option)} is indented: remove the white space before each line"
    return None


class Tls:
    """A client's TLS settings. Raises InvalidArgumentError if they are invalid."""

    def __init__(self, given: object) -> None:
        self._options: TlsOptions | None = None
        self.server_name: str | None = None
        if isinstance(given, ssl.SSLContext):
            self.context = _verifying(given)
            return
        options = TlsOptions() if given is None else given
        if not isinstance(options, TlsOptions):
            raise InvalidArgumentError(
                f"tls must be an ssl.SSLContext or TlsOptions (got {type(given).__name__})"
            )
        for option, name in _VARIABLES.items():
            path = getattr(options, option)
            if path is None:
                path = variable(name)
            if path:  # the program may change its directory before the next connection
                options = replace(options, **{option: str(Path(path).absolute())})
        self._contents = _read_files(options)
        self.context = options.context()
        # Without a password, OpenSSL would ask for one on the terminal during a reconnect.
        self._options = replace(options, key_password=options.key_password or "")
        self.server_name = options.server_name

    def __reduce__(self) -> tuple[type[Tls], tuple[TlsOptions | ssl.SSLContext]]:
        """Let a copy read the files itself, because a context can't be pickled."""
        return Tls, (self._options or self.context,)

    def read_again(self) -> None:
        """Update `context` from the files. If they are unusable, raise InvalidArgumentError."""
        if self._options is None:
            return
        try:
            contents = _read_files(self._options)
            if contents != self._contents:
                self.context = self._options.context()
                self._contents = contents
        except InvalidArgumentError:
            # `ssl` can't move a key to a new context, so the old one learns any new authority.
            if ca_file := self._options.ca_file:
                with suppress(OSError, InvalidArgumentError):
                    _read_file(self._options, "ca_file")
                    self.context.load_verify_locations(ca_file)
            raise

    def session(self, host: str) -> Session:
        """Begin the TLS handshake for a new connection to `host`."""
        return Session(self.context, self.server_name or host)

    @staticmethod
    def describe_failure(error: Exception) -> str | None:
        """Explain a TLS error. Return None for any other error."""
        if not isinstance(error, ssl.SSLError):
            return None
        if not isinstance(error, ssl.SSLCertVerificationError):
            return f"TLS failed: {error.reason or error} (does the port speak TLS?)"
        text = f"the server's certificate is not trusted: {error.verify_message}"
        if error.verify_code in _WRONG_NAME:
            return (
                f"{text} (use a name from the certificate in the URL, or give one in"
                " tls=TlsOptions(server_name=...))"
            )
        if error.verify_code not in _UNKNOWN_AUTHORITY:
            return text
        system_file = os.environ.get("SSL_CERT_FILE")
        if system_file and not Path(system_file).is_file():
            return f"SSL_CERT_FILE {system_file!r} is not a file, so {text}"
        return f"{text} (set its authority in TICKETING_CA_FILE or tls=TlsOptions(ca_file=...))"


def _verifying(context: ssl.SSLContext) -> ssl.SSLContext:
    """Make sure that a context checks the server, unless the program turned the checks off.

    A context for PROTOCOL_TLS_CLIENT begins with both checks on. Any other begins without them.
    """
    if context.protocol != ssl.PROTOCOL_TLS_CLIENT:
        if context.verify_mode == ssl.CERT_NONE:
            raise InvalidArgumentError(
                "tls: this SSLContext would accept any certificate; create it with"
                " ssl.create_default_context()"
            )
        context.check_hostname = True
    return context


class Session:
    """Encrypts and decrypts one connection's bytes. It does no I/O."""

    def __init__(self, context: ssl.SSLContext, name: str) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=name)
        self.is_established = False
        self.is_ended = False
        """Whether the peer has sent `close_notify`. TCP may stay open after that."""
        self.decrypt(b"")

    def decrypt(self, data: bytes) -> bytes:
        """Take bytes from the network, and return the server's plain bytes, if there are any."""
        self._incoming.write(data)
        parts = []
        try:
            if not self.is_established:
                self._tls.do_handshake()
                self.is_established = True
            while part := self._tls.read(_READ_BYTES):
                parts.append(part)
            self.is_ended = True
        except (ssl.SSLWantReadError, ssl.SSLZeroReturnError) as error:
            self.is_ended = isinstance(error, ssl.SSLZeroReturnError)
        return b"".join(parts)

    def encrypt(self, data: bytes) -> bytes:
        """Return the bytes for the network: any handshake messages, then `data`."""
        if data:
            self._tls.write(data)
        return self._outgoing.read()
