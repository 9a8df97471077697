"""Builds the logs and messages that a test sends to a `ScriptedHost` in the name of its peers."""

from typing import Any

from ticketing_server.cluster import snapshot_file
from ticketing_server.cluster.entries import TICK, encode_noop
from ticketing_server.peers.messages import PeerHello
from ticketing_server.protocol.limits import TABLE_VERSION, Limits
from ticketing_server.raft.configuration import Configuration, encode_member
from ticketing_server.raft.core import founding_entry
from ticketing_server.raft.messages import BATCH, NOOP, REMOVE, Append, Entry, InstallSnapshot
from ticketing_server.table import batches
from ticketing_server.table.link import TableLink

from tests.cluster.workloads import acquire_frame

NODE, LEADER, THIRD = 100, 101, 102
"""The ids of the nodes in slots 0 to 2. Messages go from `LEADER` to `NODE`."""
CLUSTER = Configuration(b"the test cluster", members=((0, NODE), (1, LEADER), (2, THIRD)), slots=3)
OTHER_CLUSTER_ID = b"another cluster."


def hello(slot: int, **changes: Any) -> PeerHello:
    """Return the card of a peer, which is empty unless `changes` say otherwise."""
    return PeerHello(
        node_id=NODE + slot,
        slot=slot,
        cluster_id=b"",
        is_empty=True,
        client_address=b"host:1",
        versions=(1, TABLE_VERSION),
    )._replace(**changes)


class LeaderLog:
    """A log that begins with the founding entry, and the NOOP of term 2 at index 2."""

    def __init__(self, vacant_slots: tuple[int, ...] = ()) -> None:
        """Each vacant slot gets another founder than in `CLUSTER`, and an entry that removes it."""
        former = {slot: 900 + slot for slot in vacant_slots}
        founders = tuple((slot, former.get(slot, node)) for slot, node in CLUSTER.members)
        self.entries = [founding_entry(CLUSTER._replace(members=founders), TABLE_VERSION)]
        self.begin_term(2)
        for slot, node in former.items():
            self.change_member(REMOVE, slot=slot, node=node)

    def add(self, kind: int, payload: bytes) -> int:
        """Add an entry, and return its index, as the other methods that add one do."""
        index = len(self.entries) + 1
        self.entries.append(Entry(index, self.term, kind, stamp=0, payload=payload))
        return index

    def begin_term(self, term: int) -> int:
        self.term = term
        return self.add(NOOP, encode_noop(Limits(), failover_grace_ms=0, token_floor=1))

    def change_member(self, kind: int, *, slot: int, node: int) -> int:
        return self.add(kind, encode_member(slot, node))

    def grant(self, key: bytes) -> int:
        """Add an entry in which a new client acquires `key` for a minute."""
        number = len(self.entries)
        link = TableLink(self.term, number, client=number.to_bytes(8))
        request = batches.TurnRun(link, batches.FRAMES, acquire_frame(key), [])
        return self.add(BATCH, batches.encode([batches.connect(link, TABLE_VERSION), request]))

    def fill_to(self, index: int) -> None:
        while len(self.entries) < index:
            self.add(BATCH, TICK)

    def append(self, *, commit: int, after: int = 0, through: int | None = None) -> Append:
        """Return the message that sends a part of the log, by default all of it."""
        return Append(
            sender=LEADER,
            to=NODE,
            term=self.term,
            prev_index=after,
            prev_term=self.entries[after - 1].term if after else 0,
            entries=tuple(self.entries[after:through]),
            commit=commit,
            round=1,
        )

    def snapshot(self, index: int | None = None) -> tuple[InstallSnapshot, bytes]:
        """Return the offer of a snapshot, by default of the whole log, and its file."""
        file, _ = snapshot_file.make(None, self.entries, index or len(self.entries))
        meta, _ = snapshot_file.decode(file)
        return InstallSnapshot(sender=LEADER, to=NODE, term=self.term, snapshot=meta, round=1), file
