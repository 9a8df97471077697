"""Encodes and decodes the frames that nodes send each other. See spec/FORMATS.md."""

import struct
from collections.abc import Callable, Iterator
from typing import NamedTuple
from zlib import crc32

from ticketing_server.peers.messages import Found
from ticketing_server.protocol import formats_gen as formats
from ticketing_server.raft.configuration import CLUSTER_ID_BYTES, Configuration
from ticketing_server.raft.messages import (
    Append,
    AppendReply,
    Entry,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    Reverted,
    Snapshot,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)

type PeerMessage = Message | Found

HELLO = formats.FRAME_HELLO
PROOF = formats.FRAME_PROOF
REFUSED = formats.FRAME_REFUSED
PING = formats.FRAME_PING
IDENTITY = formats.FRAME_IDENTITY
CLOCK = formats.FRAME_CLOCK
ECHO = formats.FRAME_ECHO
ECHO_REPLY = formats.FRAME_ECHO_REPLY
APPLIED = formats.FRAME_APPLIED
APPEND = formats.FRAME_APPEND
APPEND_REPLY = formats.FRAME_APPEND_REPLY
HEARTBEAT = formats.FRAME_HEARTBEAT
HEARTBEAT_REPLY = formats.FRAME_HEARTBEAT_REPLY
VOTE_REQUEST = formats.FRAME_VOTE_REQUEST
VOTE_REPLY = formats.FRAME_VOTE_REPLY
TIMEOUT_NOW = formats.FRAME_TIMEOUT_NOW
FOUND = formats.FRAME_FOUND
SNAPSHOT = formats.FRAME_SNAPSHOT
CHUNK = formats.FRAME_CHUNK

FRAME_BYTES_MAX = formats.FRAME_BYTES_MAX
HANDSHAKE_FRAME_BYTES_MAX = formats.HANDSHAKE_FRAME_BYTES_MAX

_LENGTH_AND_CRC = formats.FRAME_HEADER_HEAD
_APPEND = formats.APPEND_HEAD
_ENTRY = formats.SENT_ENTRY_HEAD
_FOUND_ENTRY = formats.ENTRY_OFFER_HEAD
_APPEND_REPLY = formats.APPEND_REPLY_HEAD
_HEARTBEAT = formats.HEARTBEAT_HEAD
_HEARTBEAT_REPLY = formats.HEARTBEAT_REPLY_HEAD
_RECEIVED = formats.PROGRESS_HEAD
_PROGRESS = {
    layout.size: layout for layout in (struct.Struct(_RECEIVED.format + end) for end in ("?", "?H"))
}
"""The longer forms of a reply's progress, by size."""
_VOTE_REQUEST = formats.VOTE_REQUEST_HEAD
_VOTE_REPLY = formats.VOTE_REPLY_HEAD
_TIMEOUT_NOW = formats.TIMEOUT_NOW_HEAD
_REVERTED = formats.REVERTED_HEAD
_SNAPSHOT = formats.SNAPSHOT_OFFER_HEAD
_SNAPSHOT_META = formats.SENT_SNAPSHOT_HEAD
_MEMBER = formats.MEMBER_HEAD


class BadFrame(Exception):
    """Raised if a peer sends invalid data. The connection must then be closed."""


class Frame(NamedTuple):
    """A frame that passed its CRC check."""

    kind: int
    body: bytes


class Incoming(NamedTuple):
    """The first frame of a snapshot transfer.

    `size` is the length of the snapshot file, which follows in chunks.
    """

    message: InstallSnapshot
    size: int


def frame(kind: int, *parts: bytes) -> bytes:
    """Build a frame, concatenating `parts` to form the body."""
    checked = b"".join((kind.to_bytes(1, "big"), *parts))
    if len(checked) > FRAME_BYTES_MAX:
        raise ValueError(f"a frame can have at most {FRAME_BYTES_MAX} bytes (got {len(checked)})")
    return _LENGTH_AND_CRC.pack(len(checked), crc32(checked)) + checked


class FrameReader:
    """Splits a byte stream into frames. `bytes_max` is the maximum frame length."""

    def __init__(self, bytes_max: int = HANDSHAKE_FRAME_BYTES_MAX) -> None:
        """Start with the handshake's frame size limit. `bytes_max` can be increased later."""
        self.bytes_max = bytes_max
        self._rest = bytearray()

    @property
    def is_inside_frame(self) -> bool:
        """Whether only the beginning of the last frame has arrived."""
        return bool(self._rest)

    def feed(self, data: bytes) -> Iterator[Frame]:
        """Add `data` to the buffer, and yield each complete frame.

        Raise `BadFrame` if the stream is invalid. Frames are parsed lazily, so the caller can
        increase `bytes_max` between frames.
        """
        rest = self._rest
        if rest:
            rest += data
            if len(rest) < _LENGTH_AND_CRC.size or len(rest) < self._end(rest, 0):
                return
            data = bytes(rest)
            rest.clear()
        at = 0
        size = len(data)
        while size - at >= _LENGTH_AND_CRC.size and (end := self._end(data, at)) <= size:
            checked = data[at + _LENGTH_AND_CRC.size : end]
            if crc32(checked) != _LENGTH_AND_CRC.unpack_from(data, at)[1]:
                raise BadFrame("the CRC of a frame is wrong")
            yield Frame(checked[0], checked[1:])
            at = end
        rest += data[at:]

    def _end(self, data: bytes | bytearray, at: int) -> int:
        """Return the end offset of the frame starting at offset `at`."""
        length = _LENGTH_AND_CRC.unpack_from(data, at)[0]
        if not 1 <= length <= self.bytes_max:
            raise BadFrame(f"a frame must have 1 to {self.bytes_max} bytes (got {length})")
        return at + _LENGTH_AND_CRC.size + int(length)


# Encoding


def encode(message: PeerMessage) -> bytes:
    """Encode a message as a frame. Use `encode_snapshot` for an `InstallSnapshot`."""
    return _ENCODERS[type(message)](message)


def encode_snapshot(message: InstallSnapshot, size: int) -> bytes:
    """Encode the frame that starts a snapshot transfer. `size` is the file size."""
    meta = message.snapshot
    members = meta.configuration.members
    cluster_id = meta.configuration.cluster_id
    return frame(
        SNAPSHOT,
        _SNAPSHOT.pack(message.term, message.round, size),
        _SNAPSHOT_META.pack(
            meta.index,
            meta.term,
            meta.stamp,
            len(cluster_id),
            meta.configuration.slots,
            len(members),
        ),
        cluster_id,
        *(_MEMBER.pack(*member) for member in members),
    )


def _append(message: Append) -> bytes:
    parts = [
        _APPEND.pack(
            message.term,
            message.prev_index,
            message.prev_term,
            message.commit,
            message.round,
            len(message.entries),
        )
    ]
    for entry in message.entries:
        parts.append(_ENTRY.pack(entry.term, entry.kind, entry.stamp, len(entry.payload)))
        parts.append(entry.payload)
    return frame(APPEND, *parts)


def _append_reply(message: AppendReply) -> bytes:
    return frame(
        APPEND_REPLY,
        _APPEND_REPLY.pack(
            message.term,
            message.accepted,
            message.index,
            message.hint_index,
            message.hint_term,
            message.round,
        ),
    )


def _heartbeat(message: Heartbeat) -> bytes:
    return frame(HEARTBEAT, _HEARTBEAT.pack(message.term, message.commit, message.round))


def _heartbeat_reply(message: HeartbeatReply) -> bytes:
    progress = b""
    if message.received is not None:
        progress = _RECEIVED.pack(message.received, message.has_given_way)
        if message.extra_ms or message.is_receiving:
            progress += bytes([message.is_receiving])
        if message.extra_ms:
            progress += message.extra_ms.to_bytes(2)
    return frame(HEARTBEAT_REPLY, _HEARTBEAT_REPLY.pack(message.term, message.round), progress)


def _vote_request(message: VoteRequest) -> bytes:
    return frame(
        VOTE_REQUEST,
        _VOTE_REQUEST.pack(
            message.term, message.pre, message.last_index, message.last_term, message.transfer
        ),
    )


def _vote_reply(message: VoteReply) -> bytes:
    return frame(
        VOTE_REPLY, _VOTE_REPLY.pack(message.term, message.campaign, message.pre, message.granted)
    )


def _timeout_now(message: TimeoutNow) -> bytes:
    return frame(TIMEOUT_NOW, _TIMEOUT_NOW.pack(message.term))


def _reverted(message: Reverted) -> bytes:
    return frame(PING, _REVERTED.pack(message.term))


def _found(message: Found) -> bytes:
    entry = message.entry
    head = _FOUND_ENTRY.pack(entry.index, entry.term, entry.kind, entry.stamp)
    return frame(FOUND, head, entry.payload)


_ENCODERS: dict[type, Callable[..., bytes]] = {
    Append: _append,
    AppendReply: _append_reply,
    Heartbeat: _heartbeat,
    HeartbeatReply: _heartbeat_reply,
    VoteRequest: _vote_request,
    VoteReply: _vote_reply,
    TimeoutNow: _timeout_now,
    Reverted: _reverted,
    Found: _found,
}


# Decoding


def decode(kind: int, body: bytes, sender: int, to: int) -> PeerMessage | Incoming:
    """Decode a frame from `sender`, raising `BadFrame` if it is invalid."""
    decoder = _DECODERS.get(kind)
    if decoder is None:
        raise BadFrame(f"unknown kind of frame: {kind}")
    try:
        return decoder(body, sender, to)
    except (struct.error, ValueError, IndexError) as error:
        raise BadFrame(f"a frame of kind {kind} is damaged: {error}") from None


def _decode_append(body: bytes, sender: int, to: int) -> Append:
    term, previous, previous_term, commit, round_, count = _APPEND.unpack_from(body)
    entries = []
    at = _APPEND.size
    for index in range(previous + 1, previous + 1 + count):
        entry_term, kind, stamp, length = _ENTRY.unpack_from(body, at)
        at += _ENTRY.size
        payload = body[at : at + length]
        at += length
        if at > len(body):
            raise ValueError("an entry is cut short")
        entries.append(Entry(index, entry_term, kind, stamp, payload))
    if at != len(body):
        raise ValueError("there is data after the last entry")
    return Append(sender, to, term, previous, previous_term, tuple(entries), commit, round_)


def _decode_append_reply(body: bytes, sender: int, to: int) -> AppendReply:
    term, accepted, *rest = _APPEND_REPLY.unpack(body)
    return AppendReply(sender, to, term, accepted, *rest)


def _decode_heartbeat(body: bytes, sender: int, to: int) -> Heartbeat:
    return Heartbeat(sender, to, *_HEARTBEAT.unpack(body))


def _decode_heartbeat_reply(body: bytes, sender: int, to: int) -> HeartbeatReply:
    fields = _HEARTBEAT_REPLY.unpack_from(body)
    progress = body[_HEARTBEAT_REPLY.size :]
    if progress:
        fields += _PROGRESS.get(len(progress), _RECEIVED).unpack(progress)
    return HeartbeatReply(sender, to, *fields)


def _decode_vote_request(body: bytes, sender: int, to: int) -> VoteRequest:
    term, pre, last_index, last_term, transfer = _VOTE_REQUEST.unpack(body)
    return VoteRequest(sender, to, term, pre, last_index, last_term, transfer)


def _decode_vote_reply(body: bytes, sender: int, to: int) -> VoteReply:
    term, campaign, pre, granted = _VOTE_REPLY.unpack(body)
    return VoteReply(sender, to, term, campaign, pre, granted)


def _decode_timeout_now(body: bytes, sender: int, to: int) -> TimeoutNow:
    return TimeoutNow(sender, to, *_TIMEOUT_NOW.unpack(body))


def _decode_reverted(body: bytes, sender: int, to: int) -> Reverted:
    return Reverted(sender, to, *_REVERTED.unpack(body))


def _decode_found(body: bytes, sender: int, to: int) -> Found:
    index, term, kind, stamp = _FOUND_ENTRY.unpack_from(body)
    return Found(sender, to, Entry(index, term, kind, stamp, body[_FOUND_ENTRY.size :]))


def _decode_snapshot(body: bytes, sender: int, to: int) -> Incoming:
    term, round_, size = _SNAPSHOT.unpack_from(body)
    at = _SNAPSHOT.size
    index, snapshot_term, stamp, id_bytes, slots, count = _SNAPSHOT_META.unpack_from(body, at)
    at += _SNAPSHOT_META.size
    cluster_id = body[at : at + id_bytes]
    if id_bytes not in (0, CLUSTER_ID_BYTES) or len(cluster_id) != id_bytes:
        raise ValueError(f"a cluster id of {id_bytes} bytes")
    members = tuple(_MEMBER.iter_unpack(body[at + id_bytes :]))
    if len(members) != count:
        raise ValueError(f"{len(members)} members instead of {count}")
    configuration = Configuration(cluster_id, members, slots)
    snapshot = Snapshot(index, snapshot_term, stamp, configuration)
    return Incoming(InstallSnapshot(sender, to, term, snapshot, round_), size)


_DECODERS: dict[int, Callable[[bytes, int, int], PeerMessage | Incoming]] = {
    APPEND: _decode_append,
    APPEND_REPLY: _decode_append_reply,
    HEARTBEAT: _decode_heartbeat,
    HEARTBEAT_REPLY: _decode_heartbeat_reply,
    VOTE_REQUEST: _decode_vote_request,
    VOTE_REPLY: _decode_vote_reply,
    TIMEOUT_NOW: _decode_timeout_now,
    PING: _decode_reverted,
    FOUND: _decode_found,
    SNAPSHOT: _decode_snapshot,
}
