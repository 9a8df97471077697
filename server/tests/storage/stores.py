"""Opens stores with small segments, fills their logs, and locates the groups of records."""

from collections.abc import Iterator
from itertools import count

from ticketing_server.raft.configuration import Configuration, encode_founding
from ticketing_server.raft.messages import BATCH, FOUND, Entry, HardState, Snapshot
from ticketing_server.raft.saves import Save
from ticketing_server.storage.directory import Directory
from ticketing_server.storage.identity import read_identity
from ticketing_server.storage.records import SECTOR, Header, decode_header
from ticketing_server.storage.store import Opened, Sizes, Store
from ticketing_server.storage.wal import last_header, segment_name, segments_of

from tests.storage.faulty_directory import FaultyDirectory

SMALL = Sizes(first=32 * 1024, largest=96 * 1024)
CLUSTER = Configuration(b"c" * 16, members=((0, 7), (1, 8), (2, 9)), slots=3)
FOUNDING = Entry(index=1, term=1, kind=FOUND, stamp=5, payload=encode_founding(CLUSTER))
FIRST_SAVE = Save(
    number=1, hard_state=HardState(term=1, vote=7), snapshot=None, entries=(FOUNDING,)
)
FIRST_ID = 1001


def entropy() -> Iterator[int]:
    """Return predictable numbers for generating a node's identity."""
    return count(FIRST_ID)


def open_store(directory: Directory, *, sizes: Sizes = SMALL, first_id: int = FIRST_ID) -> Opened:
    """Open a directory as a starting node does. The fixture `both_stores` adds the Rust store."""
    return Store.open(directory, count(first_id), sizes)


def founded_store(directory: Directory) -> Store:
    """Open a new directory, and write the founding entry."""
    store = open_store(directory).store
    store.write([FIRST_SAVE])
    return store


def save_of(
    *entries: Entry,
    hard_state: HardState | None = None,
    snapshot: Snapshot | None = None,
    number: int = 1,
) -> Save:
    """Return a save with the given parts. Its number matters to the writer, but not to a store."""
    return Save(number, hard_state, snapshot, entries)


def entry_save(index: int, *, term: int = 1, size: int = 3000) -> Save:
    """Return a save of one entry, with a payload of `size` bytes."""
    return save_of(Entry(index, term, BATCH, stamp=index, payload=bytes(size)))


def log_up_to(last_index: int) -> FaultyDirectory:
    """Return a directory whose log has a group for each entry up to `last_index`."""
    directory = FaultyDirectory()
    store = founded_store(directory)
    for index in range(2, last_index + 1):
        store.write([entry_save(index, size=5000)])
    return directory


def long_log() -> FaultyDirectory:
    """Return a directory with entries 1 to 59, in several segments."""
    return log_up_to(59)


def group_headers(directory: FaultyDirectory, segment: int) -> list[Header]:
    """Return the valid group headers in a segment."""
    identity = read_identity(directory)
    assert identity is not None
    data = directory.read(segment_name(segment))
    found = (
        decode_header(data, offset, identity.log_id, segment)
        for offset in range(0, len(data), SECTOR)
    )
    return [header for header in found if header is not None]


def last_group(directory: FaultyDirectory) -> Header:
    """Return the header of the log's last record group."""
    identity = read_identity(directory)
    assert identity is not None
    for segment in reversed(segments_of(directory)):
        data = directory.read(segment_name(segment))
        header = last_header(data, identity.log_id, segment)
        if header is not None:
            return header
    raise AssertionError("no group")
