"""I/O-free session handling for version 3 clients.

A session translates requests into lock table commands, and the table's version 4 replies back into
version 3. Every request gets a new internal id, because a version 3 client may reuse ids. Replies
carry the original request id.
"""

import hashlib
from hmac import digest
from itertools import pairwise
from struct import Struct

from ticketing_server.protocol import auth, wire
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import constants_v3_gen as v3
from ticketing_server.protocol.commands import RELEASE_KEYS
from ticketing_server.protocol.session import (
    STANDALONE,
    Authority,
    Closing,
    ModeAndSlot,
    Parsed,
    Welcome,
)
from ticketing_server.protocol.wire import Command

FINGERPRINT_STANDALONE = hashlib.sha256(v3.FINGERPRINT_CONTEXT_STANDALONE).digest()
"""The fingerprint that clients must use to connect to a standalone server."""

HEADER_BYTES = 3
_HEADER = Struct(">BH")
_AFTER_MAGIC = Struct(">3ss16s")
_ID = Struct(">Q")
_ACQUIRE_HEAD = Struct(">8sBB")
_RELEASE_HEAD = Struct(">8s8s")
_WAIT_AND_LEASE_MS = Struct(">II")
_MS_PER_S = 1000
_NO_ID = bytes(8)
LABEL = b"version-3-client"
"""The label of every version 3 client. It sends none, and an empty one means "not connected"."""
_CLIENT_ID_BYTES = 8
_FORBIDDEN = (0x20, 0x0A, 0x0D)
_SET_OPS = (v3.OP_ACQUIRE_SET, v3.OP_RELEASE_SET)
_ACQUIRE_OPS = (v3.OP_ACQUIRE, v3.OP_ACQUIRE_SET)
_DROPPED_OP = c.REPLY_DROPPED
_OTHER_KEYS_OP = wire.OTHER_KEYS[0]
_GRANTS = (v3.REPLY_GRANTED, v3.REPLY_GRANTED_SET)
_TOKEN_BYTES = 8
_SET_REPLIES = {
    c.REPLY_GRANTED: v3.REPLY_GRANTED_SET,
    c.REPLY_RELEASED: v3.REPLY_RELEASED_SET,
}


class _ProtocolViolation(Exception):
    """Raised on a protocol violation. The connection is closed without an error frame."""


class _RequestRejected(Exception):
    """Raised to reject a request with an error reply. The connection stays open."""

    def __init__(self, code: int) -> None:
        super().__init__(code)
        self.code = code


def client_mac(secret: bytes, greeting: bytes, fingerprint: bytes) -> bytes:
    """Return the MAC that a client must send in response to a greeting."""
    version_and_mode, slot, nonce = _AFTER_MAGIC.unpack_from(greeting, len(v3.GREETING_MAGIC))
    message = v3.MAC_CONTEXT_CLIENT + version_and_mode + fingerprint + slot + nonce
    return digest(secret, message, "sha256")


class SessionV3:
    """A client session that uses protocol version 3; see `session.ClientSession`."""

    __slots__ = (
        "_accepted",
        "_entropy",
        "_is_draining",
        "_leader_slot",
        "_next_id",
        "_unanswered",
        "greeting",
        "rest",
    )

    version = v3.PROTOCOL_VERSION
    leaves = True
    has_idle_timeout = False

    def __init__(self, entropy: bytes, place: ModeAndSlot = STANDALONE) -> None:
        nonce, self._entropy = entropy[: auth.NONCE_BYTES], entropy[auth.NONCE_BYTES :]
        head = v3.PROTOCOL_VERSION.to_bytes(2, "big") + bytes((place.mode, place.slot))
        self.greeting = v3.GREETING_MAGIC + head + nonce
        self._leader_slot = v3.SLOT_STANDALONE
        self.rest = b""
        self._accepted = b""
        self._next_id = 1
        self._unanswered: dict[bytes, tuple[bytes, bool]] = {}
        """The unanswered requests, keyed by internal id.

        Each value is a pair: the client's request id, and a flag that is true for multi-key
        requests.
        """
        self._is_draining = False

    # Handshake

    def handshake(self, data: bytes, authority: Authority) -> Welcome | None:
        """Handle the client's response to the greeting; see `ClientSession.handshake`."""
        data = self.rest + data
        if len(data) < v3.ANSWER_BYTES:
            self.rest = data
            return None
        answer = data[: v3.ANSWER_BYTES]
        self.rest = data[v3.ANSWER_BYTES :]
        fingerprint = authority.fingerprint or FINGERPRINT_STANDALONE
        matched = authority.secrets.match(
            answer, lambda secret: client_mac(secret, self.greeting, fingerprint)
        )
        client_id = self._entropy[:_CLIENT_ID_BYTES]
        delay_entropy = self._entropy[_CLIENT_ID_BYTES:]
        if matched is None:
            text = f"{authority.secrets.mismatch_text}, or the fingerprint is wrong"
            delay_ms = auth.refusal_delay_ms(delay_entropy)
            raise Closing(c.ERROR_AUTH_FAILED, text, delay_ms=delay_ms)
        self._accepted = bytes((v3.VERDICT_ACCEPTED,))
        self._leader_slot = authority.leader_slot
        name, secret = matched
        return Welcome(client_id, 0, LABEL, name, self._accepted, secret)

    # Requests

    def take(self, data: bytes, out: list[bytes]) -> Parsed:
        """Handle incoming request data; see `ClientSession.take`."""
        data = self.rest + data
        commands: list[Command] = []
        at = 0
        try:
            while len(data) - at >= HEADER_BYTES:
                op, length = _HEADER.unpack_from(data, at)
                _check_header(op, length)
                end = at + HEADER_BYTES + length
                if end > len(data):
                    break
                self._take(op, data[at + HEADER_BYTES : end], commands, out)
                at = end
        except _ProtocolViolation as violation:
            self.rest = b""
            return Parsed(b"", commands, Closing(c.ERROR_BAD_FRAME, str(violation)))
        self.rest = data[at:]
        return Parsed(b"", commands, None)

    def _take(self, op: int, body: bytes, commands: list[Command], out: list[bytes]) -> None:
        """Convert a request to a command, or reject it with an error."""
        request_id = body[: len(_NO_ID)]
        if request_id == _NO_ID:
            raise _ProtocolViolation("request_id must be greater than 0 (got 0)")
        internal_id = _ID.pack(self._next_id)
        self._next_id += 1
        self._unanswered[internal_id] = (request_id, op in _SET_OPS)
        keys = _split_keys(body[_head_bytes(op) :]) if op in _SET_OPS else None
        try:
            if op in _ACQUIRE_OPS:
                commands.append(_acquire(internal_id, body, keys))
            else:
                commands.append(_release(internal_id, body, keys))
        except _RequestRejected as refused:
            out.append(wire.error(refused.code, "", internal_id))

    # Replies

    def render(self, out: list[bytes]) -> bytes:
        """Translate the lock table's replies to version 3. If `drain_frame` has been called, also
        reject all unanswered requests."""
        data = b"".join(out)
        # The handshake result is not a frame, so it is sent first, without translation.
        replies = [self._accepted]
        at = len(self._accepted)
        self._accepted = b""
        while at < len(data):
            op, length = _HEADER.unpack_from(data, at)
            body = data[at + HEADER_BYTES : at + HEADER_BYTES + length]
            at += HEADER_BYTES + length
            if op != _DROPPED_OP:
                replies.append(self._translate(op, body))
        if self._is_draining:
            replies += [
                _error(request_id, v3.ERROR_NOT_ACTIVE)
                for request_id, _ in self._unanswered.values()
            ]
            self._unanswered.clear()
        return b"".join(replies)

    def _translate(self, op: int, body: bytes) -> bytes:
        internal_id = body[: len(_NO_ID)]
        rest = body[len(_NO_ID) :]
        request_id, is_set = self._unanswered.pop(internal_id)
        if op == c.REPLY_ERROR and rest[0] == c.ERROR_NOT_SERVING:
            slot = bytes((self._leader_slot,))
            return _HEADER.pack(v3.REPLY_MOVED, len(request_id) + 1) + request_id + slot
        if op == c.REPLY_ERROR:
            # The error code needs no translation. This module's errors already use version 3 codes.
            # The lock table's only error is lease_too_long, which has the same code as version 3's
            # bad_lease.
            return _error(request_id, rest[0])
        if op == _OTHER_KEYS_OP:
            return _error(request_id, v3.ERROR_GROUP_MISMATCH)
        if is_set:
            op = _SET_REPLIES.get(op, op)
        token = rest[:_TOKEN_BYTES] if op in _GRANTS else b""
        return _HEADER.pack(op, len(request_id) + len(token)) + request_id + token

    def close_frame(self, closing: Closing) -> bytes:
        """Return the `rejected` handshake result if the secret was refused, otherwise b"".

        Version 3 has no other way to explain why a connection is being closed.
        """
        if closing.code in (c.ERROR_AUTH_FAILED, c.ERROR_FORBIDDEN):
            return bytes((v3.VERDICT_REJECTED,))
        return b""

    def refused(self, frame: bytes) -> bytes:
        """Return b"", because version 3 connections are closed without an error frame."""
        return b""

    def drain_frame(self, leader: bytes = b"") -> bytes:
        """Return b"", and make the next `render` call reject all unanswered requests."""
        self._is_draining = True
        return b""

    def announce_leader(self, slot: int, address: bytes) -> bytes:
        """Return a leader frame, and remember the leader so that requests can be redirected."""
        self._leader_slot = slot
        return _HEADER.pack(v3.REPLY_LEADER, 1) + bytes((slot,))

    def fail_pending(self) -> bytes:
        """Return an `indeterminate` (outcome unknown) frame for each unanswered request."""
        head = _HEADER.pack(v3.REPLY_INDETERMINATE, len(_NO_ID))
        answers = [head + request_id for request_id, _ in self._unanswered.values()]
        self._unanswered.clear()
        return b"".join(answers)


def _check_header(op: int, length: int) -> None:
    bounds = v3.CLIENT_BODY_BYTES.get(op)
    if bounds is None:
        raise _ProtocolViolation(f"op must be one of A S R G (got 0x{op:02X})")
    if not bounds[0] <= length <= bounds[1]:
        raise _ProtocolViolation(f"length must be {bounds[0]} to {bounds[1]} (got {length})")


def _head_bytes(op: int) -> int:
    return _ACQUIRE_HEAD.size if op in _ACQUIRE_OPS else _RELEASE_HEAD.size


def _acquire(internal_id: bytes, body: bytes, keys: list[bytes] | None) -> Command:
    _, wait_s, lease_s = _ACQUIRE_HEAD.unpack_from(body)
    if not v3.LEASE_S_MIN <= lease_s <= v3.LEASE_S_MAX:
        raise _RequestRejected(v3.ERROR_BAD_LEASE)
    operand = _WAIT_AND_LEASE_MS.pack(wait_s * _MS_PER_S, lease_s * _MS_PER_S)
    if keys is None:
        return (wire.ACQUIRE, internal_id, operand, _checked_key(body[_ACQUIRE_HEAD.size :]))
    return (wire.ACQUIRE_SET, internal_id, operand, _checked_set(keys))


def _release(internal_id: bytes, body: bytes, keys: list[bytes] | None) -> Command:
    _, token = _RELEASE_HEAD.unpack_from(body)
    if token == bytes(_TOKEN_BYTES):
        raise _RequestRejected(v3.ERROR_BAD_TOKEN)
    if keys is None:
        named: tuple[bytes, ...] = (_checked_key(body[_RELEASE_HEAD.size :]),)
    else:
        named = _checked_set(keys)
    return (RELEASE_KEYS, internal_id, token, named)


def _split_keys(tail: bytes) -> list[bytes]:
    """Parse the keys of a multi-key request.

    Raise _ProtocolViolation if their lengths don't add up to the size of the body.
    """
    keys: list[bytes] = []
    at = 1
    for _ in range(tail[0]):
        if at >= len(tail) or at + 1 + tail[at] > len(tail):
            raise _ProtocolViolation(f"keys: the body ends before key {len(keys) + 1} of {tail[0]}")
        keys.append(tail[at + 1 : at + 1 + tail[at]])
        at += 1 + tail[at]
    if at != len(tail):
        raise _ProtocolViolation(f"keys: {len(tail) - at} more bytes after the last key")
    return keys


def _is_good_key(key: bytes) -> bool:
    return v3.KEY_BYTES_MIN <= len(key) <= v3.KEY_BYTES_MAX and not any(
        byte in key for byte in _FORBIDDEN
    )


def _checked_key(key: bytes) -> bytes:
    if not _is_good_key(key):
        raise _RequestRejected(v3.ERROR_BAD_KEY)
    return key


def _checked_set(keys: list[bytes]) -> tuple[bytes, ...]:
    rising = all(low < high for low, high in pairwise(keys))
    if (
        not v3.SET_KEYS_MIN <= len(keys) <= v3.SET_KEYS_MAX
        or not rising
        or not all(map(_is_good_key, keys))
    ):
        raise _RequestRejected(v3.ERROR_BAD_KEY_SET)
    return tuple(keys)


def _error(request_id: bytes, code: int) -> bytes:
    return _HEADER.pack(v3.REPLY_ERROR, len(request_id) + 1) + request_id + bytes((code,))
