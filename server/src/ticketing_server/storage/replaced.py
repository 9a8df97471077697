"""The file that lists the clusters which this node's cluster has replaced."""

from zlib import crc32

from ticketing_server.protocol import formats_gen as formats
from ticketing_server.raft.succession import Succession
from ticketing_server.storage.directory import Directory, put

NAME = formats.REPLACED_FILE
_CRC_BYTES = formats.CRC.size


def write_replaced(directory: Directory, succession: Succession) -> None:
    """Write the file and sync it to disk."""
    body = succession.encode()
    put(directory, NAME, body + crc32(body).to_bytes(_CRC_BYTES, "big"))


def read_replaced(directory: Directory) -> Succession | None:
    """Return the record, or None if there is no file. Raise `ValueError` if it is damaged."""
    if NAME not in directory.list():
        return None
    data = directory.read(NAME)
    body = data[:-_CRC_BYTES]
    if crc32(body) != int.from_bytes(data[-_CRC_BYTES:], "big"):
        raise ValueError("its checksum doesn't match")
    return Succession.decode(body)
