"""Checks at startup that a data directory's identity, snapshot and log are complete.

The checks raise `UnusableDirectory` if something is missing or damaged.
"""

from collections.abc import Iterator

from ticketing_server.protocol.formats_gen import TORN_PREFIX
from ticketing_server.raft.state import Restored
from ticketing_server.storage.directory import Directory, UnusableDirectory
from ticketing_server.storage.identity import NAME as IDENTITY
from ticketing_server.storage.identity import Identity, read_identity, write_identity
from ticketing_server.storage.records import SNAPSHOT_PREFIX, Mark
from ticketing_server.storage.wal import PREFIX, REJOIN, Recovered


def identify(directory: Directory, entropy: Iterator[int]) -> Identity:
    """Return the directory's identity, and create one if the directory is new."""
    identity = read_identity(directory)
    if identity is None:
        if any(name.startswith((PREFIX, SNAPSHOT_PREFIX)) for name in directory.list()):
            raise UnusableDirectory(
                f"{directory.label} has a log, but its file {IDENTITY} is missing. {REJOIN}"
            )
        identity = Identity(_draw(entropy), log_id=_draw(entropy))
        write_identity(directory, identity)
    return identity


def _draw(entropy: Iterator[int]) -> int:
    return next(number for number in entropy if 0 < number < 1 << 64)


def marked_snapshot(directory: Directory, mark: Mark) -> bytes:
    """Return the contents of the snapshot file that the log's mark names."""
    if mark.name not in directory.list():
        raise UnusableDirectory(
            f"{directory.label}/{mark.name}, the node's snapshot, is missing. {REJOIN}"
        )
    data = directory.read(mark.name)
    if not mark.matches(data):
        raise UnusableDirectory(
            f"{directory.label}/{mark.name}, the node's snapshot, is damaged. {REJOIN}"
        )
    return data


def is_cut(directory: Directory, log: Recovered) -> bool:
    """Return whether a log has lost a bad end, and has had no entry or installed snapshot since.

    If an earlier start made the cut, its copy of the bad end shows that. A segment without any
    valid header doesn't count, because nothing in it can have been acknowledged.
    """
    earlier = tuple(
        f"{TORN_PREFIX}{segment:012d}-"
        for segment in log.segments[:-1]
        if segment >= log.replay.changed_in
    )
    return any(torn.offset for torn in log.torn) or any(
        name.startswith(earlier) and not name.endswith("-0") for name in directory.list()
    )


def restored_state(directory: Directory, log: Recovered, identity: Identity) -> Restored:
    """Return the Raft state in the log, which must continue its snapshot without a gap."""
    replay = log.replay
    snapshot = None if replay.mark is None else replay.mark.snapshot
    base = 0 if snapshot is None else snapshot.index
    entries = replay.entries
    first = entries[0].index if entries else max(base, replay.last_index) + 1
    if first > base + 1:
        raise UnusableDirectory(
            f"the log in {directory.label} begins at entry {first}, but its snapshot ends at entry "
            f"{base}, so the entries between them are missing. {REJOIN}"
        )
    if identity.has_log and snapshot is None and not entries:
        raise UnusableDirectory(
            f"{directory.label} belongs to a node of cluster {identity.cluster_id.hex()}, but its "
            f"log is missing. {REJOIN}"
        )
    return Restored(replay.hard_state, snapshot, tuple(entries[base + 1 - first :]))
