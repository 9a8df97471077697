"""Calls the administration service with the Connect protocol, as ticketingd serves it.

Each call has a connection of its own, so a request is never sent on one that may have gone stale.
Proxy variables are ignored.
"""

import json
import socket
import ssl
import struct
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPException, HTTPResponse, IncompleteRead
from pathlib import Path
from typing import Any

from ticketing_server.admin.cli import transport
from ticketing_server.admin.cli.errors import NO_ANSWER, AdminError
from ticketing_server.admin.cli.target import Target
from ticketing_server.admin.cli.transport import SERVICE, Pems
from ticketing_server.admin.guard import bearer
from ticketing_server.settings import pem
from ticketing_server.settings.addresses import Address

_UNARY = "application/proto"
_STREAM = "application/connect+proto"
_ENVELOPE = struct.Struct("!BI")
"""The flags and the length that precede each message of a stream."""
_END_OF_STREAM = 2
_MESSAGE_BYTES_MAX = 4 << 20
"""The same limit as gRPC's."""
type _Endpoint = tuple[socket.AddressFamily, Any]


class _NoAnswer(AdminError):
    """Raised if a call got neither a response nor a refusal in the Connect protocol."""


class _CantConnect(_NoAnswer):
    """Raised if nothing was sent, because no connection could be opened."""


def discover(target: Target, pems: Pems | None) -> OverConnect | None:
    """Call `Status`, and return the transport if the server answers in the Connect protocol.

    Raise AdminError if the server refuses the call. Any other failure returns None, and is left to
    gRPC to explain.
    """
    until_s = time.monotonic() + target.timeout_s
    with suppress(OSError, UnicodeError, pem.PemError, _NoAnswer):
        context = None if pems is None else _tls_context(target, pems)
        for endpoint in _endpoints(target.address):
            found = OverConnect(target, endpoint, context)
            try:
                found.status(until_s)
            except _CantConnect:
                continue
            return found
    return None


class OverConnect:
    """Implements `Transport`. All calls go to one IP address or socket."""

    def __init__(self, target: Target, endpoint: _Endpoint, context: ssl.SSLContext | None) -> None:
        """`context` is None without TLS."""
        self._target = target
        self._endpoint = endpoint
        self._context = context

    def status(self, until_s: float) -> None:
        """Check that the server answers `Status` by this time on the monotonic clock."""
        self._call("Status", b"", until_s)

    def call(self, name: str, request: bytes) -> bytes:
        """Make a call that has one response."""
        return self._call(name, request, time.monotonic() + self._target.timeout_s)

    def stream(self, name: str, request: bytes) -> Iterator[bytes]:
        """Make a call, and yield its responses as they arrive."""
        until_s = time.monotonic() + self._target.timeout_s
        body = _ENVELOPE.pack(0, len(request)) + request
        with self._post(name, _STREAM, body, until_s) as answer:
            while True:
                flags, size = _ENVELOPE.unpack(answer.read(_ENVELOPE.size))
                if flags == _END_OF_STREAM:
                    break
                yield answer.read(size)
            if (error := _json_object(answer.read(size)).get("error")) is not None:
                raise self._refusal(error)

    def _call(self, name: str, request: bytes, until_s: float) -> bytes:
        with self._post(name, _UNARY, request, until_s) as answer:
            return answer.read_all()

    @contextmanager
    def _post(self, name: str, content_type: str, body: bytes, until_s: float) -> Iterator[_Answer]:
        """Send a request and yield its successful response. Turn all failures into AdminError."""
        target = self._target
        headers = [("host", self._host()), ("content-type", content_type)]
        headers += [("content-length", str(len(body))), ("connect-protocol-version", "1")]
        headers += [("connection", "close"), *([bearer(target.secret)] if target.secret else [])]
        lines = [f"POST /{SERVICE}/{name} HTTP/1.1", *(": ".join(header) for header in headers)]
        try:
            with self._connect(until_s) as connection:
                connection.sendall("\r\n".join([*lines, "", ""]).encode() + body)
                with HTTPResponse(connection, method="POST") as response:
                    answer = _Answer(connection, response, until_s)
                    got = answer.begin()
                    if response.status != 200 and got == "application/json":
                        raise self._refusal(_json_object(answer.read_all()))
                    if (response.status, got) != (200, content_type):
                        raise HTTPException(f"the status is {response.status}, with {got!a}")
                    yield answer
        except TimeoutError:
            raise _NoAnswer(str(transport.timed_out(target)), NO_ANSWER) from None
        except OSError, IncompleteRead:
            raise _NoAnswer(str(transport.went_away(target.address)), NO_ANSWER) from None
        except HTTPException as error:
            raise _NoAnswer(
                f"{target.address} doesn't answer as expected, so the command may or may not have"
                f" taken effect: {transport.one_line(str(error))}",
                NO_ANSWER,
            ) from None

    def _connect(self, until_s: float) -> socket.socket:
        family, where = self._endpoint
        try:
            with ExitStack() as on_failure:
                connection = on_failure.enter_context(socket.socket(family, socket.SOCK_STREAM))
                _limit(connection, until_s)
                connection.connect(where)
                if self._context is not None:
                    _limit(connection, until_s)
                    name = self._target.name or self._target.address.host or "localhost"
                    connection = self._context.wrap_socket(connection, server_hostname=name)
                on_failure.pop_all()
        except TimeoutError:
            raise
        except (OSError, ValueError) as error:
            cause = error if isinstance(error, OSError) else OSError(str(error))
            text = str(transport.cant_connect(self._target.address, cause))
            raise _CantConnect(text, NO_ANSWER) from None
        return connection

    def _host(self) -> str:
        """Return the `Host` header. Without TLS, the server accepts few names, but any address."""
        address = self._target.address
        if address.is_unix:
            return "localhost"
        host = address.host if self._context is not None else self._endpoint[1][0]
        return str(Address(host.partition("%")[0], address.port))

    def _refusal(self, error: object) -> AdminError:
        match error:
            case {"code": str(code), **rest} if code.replace("_", "").isalpha():
                return transport.refused(self._target, code.upper(), str(rest.get("message", "")))
        raise HTTPException("the error has no code")


class _Answer:
    """Reads a response within a time limit."""

    def __init__(self, connection: socket.socket, response: HTTPResponse, until_s: float) -> None:
        self._connection = connection
        self._response = response
        self._until_s = until_s

    def begin(self) -> str:
        """Read the headers, and return the content type."""
        _limit(self._connection, self._until_s)
        # Another protocol may never send the end of a line, for which `begin` would wait.
        if not b"HTTP/".startswith(self._response.fp.peek(5)[:5]):
            raise HTTPException("the response is not HTTP/1.1")
        self._response.begin()
        return self._response.headers.get_content_type()

    def read(self, size: int) -> bytes:
        """Return exactly `size` bytes."""
        if size > _MESSAGE_BYTES_MAX:
            raise HTTPException(f"a message has more than {_MESSAGE_BYTES_MAX} bytes")
        data = bytearray()
        while len(data) < size:
            _limit(self._connection, self._until_s)
            if not (more := self._response.read1(size - len(data))):
                raise IncompleteRead(bytes(data))
            data += more
        return bytes(data)

    def read_all(self) -> bytes:
        """Return the whole body."""
        if self._response.length is None:
            raise HTTPException("the response has no Content-Length")
        return self.read(self._response.length)


def _limit(connection: socket.socket, until_s: float) -> None:
    if (left_s := until_s - time.monotonic()) <= 0:
        raise TimeoutError
    connection.settimeout(left_s)


def _json_object(data: bytes) -> dict[str, object]:
    with suppress(ValueError):
        if isinstance(found := json.loads(data), dict):
            return found
    raise HTTPException("the response has invalid JSON")


def _endpoints(address: Address) -> list[_Endpoint]:
    if address.is_unix:
        return [(socket.AF_UNIX, address.path)]
    infos = socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM)
    return [(family, where) for family, _, _, _, where in infos]


def _tls_context(target: Target, pems: Pems) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    # Like gRPC, trust every certificate in --tls-ca, even if it isn't a root.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.set_alpn_protocols(["http/1.1"])
    with ExitStack() as stack:

        def file(path: Path, tidy: bytes) -> Path:
            return stack.enter_context(pem.tidied(path, b"", [tidy]))

        if target.ca and pems.ca:
            context.load_verify_locations(file(target.ca, pems.ca))
        else:
            context.load_default_certs()
        if target.cert and target.key and pems.cert and pems.key:
            chain = file(target.cert, pems.cert)
            key = file(target.key, pems.key)
            context.load_cert_chain(chain, key, password="")
    return context
