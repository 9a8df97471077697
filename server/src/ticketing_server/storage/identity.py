"""A data directory's identity file, which is written before any other file."""

from typing import NamedTuple
from zlib import crc32

from ticketing_server.protocol import formats_gen as formats
from ticketing_server.storage.directory import (
    KEEP_NEWER,
    START_EMPTY,
    Directory,
    UnusableDirectory,
    put,
)

NAME = formats.IDENTITY_FILE
_MAGIC = formats.IDENTITY_MAGIC
MAGIC_PREFIX = _MAGIC[:-1]
_FIELDS = formats.IDENTITY_HEAD
_CRC = formats.CRC


class Identity(NamedTuple):
    """The contents of the `identity` file."""

    node_id: int
    """A random non-zero number, chosen when the directory is created."""
    cluster_id: bytes = b""
    """The id of the cluster that this node belongs to or has contacted.

    Once this is set, the node never creates another cluster.
    """
    has_log: bool = False
    """Whether the directory is expected to contain a log or snapshot for this cluster."""
    log_id: int = 0
    """A random number that identifies the log in this directory. It is never sent to other
    nodes."""


def read_identity(directory: Directory) -> Identity | None:
    """Return a directory's identity, or None if the directory is new.

    Raise `UnusableDirectory` if the identity file is corrupt.
    """
    if NAME not in directory.list():
        return None
    data = directory.read(NAME)
    is_whole = data.endswith(_CRC.pack(crc32(data[: -_CRC.size])))
    if is_whole and data.startswith(MAGIC_PREFIX) and not data.startswith(_MAGIC):
        raise UnusableDirectory(
            f"{directory.label}/{NAME} has the format of a newer release. {KEEP_NEWER}"
        )
    if len(data) != _FIELDS.size + _CRC.size or not data.startswith(_MAGIC):
        raise _refusal(directory, "has a wrong format")
    if not is_whole:
        raise _refusal(directory, "is damaged")
    _, node_id, log_id, has_cluster, cluster_id, has_log = _FIELDS.unpack_from(data)
    return Identity(node_id, cluster_id if has_cluster else b"", has_log, log_id)


def write_identity(directory: Directory, identity: Identity) -> None:
    """Write a directory's identity file and sync it to disk."""
    fields = _FIELDS.pack(
        _MAGIC,
        identity.node_id,
        identity.log_id,
        bool(identity.cluster_id),
        identity.cluster_id,
        identity.has_log,
    )
    put(directory, NAME, fields + _CRC.pack(crc32(fields)))


def _refusal(directory: Directory, what: str) -> UnusableDirectory:
    return UnusableDirectory(
        f"{directory.label}/{NAME} {what}, so the node has lost its identity. {START_EMPTY}"
    )
