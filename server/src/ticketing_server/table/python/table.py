"""Gives the reference lock table the interface that the rest of the server uses."""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from itertools import islice
from struct import Struct
from typing import ClassVar, Self

from ticketing_server.protocol.wire import split_uniform
from ticketing_server.table import batches
from ticketing_server.table.batches import FRAMES, TurnRun, new_run
from ticketing_server.table.interface import (
    KeyRecord,
    Replies,
    TicketRecord,
    WaiterRecord,
    WaiterState,
)
from ticketing_server.table.link import Link
from ticketing_server.table.python import image, work
from ticketing_server.table.python.holders import Holders, Ticket, limit_of
from ticketing_server.table.python.inbox import PythonInbox
from ticketing_server.table.python.inspecting import holders_of, label_of
from ticketing_server.table.python.lock_table import LockTable
from ticketing_server.table.python.queues import Queue, Waiter
from ticketing_server.table.python.state import keys_of

_REPLY_HEAD = Struct(">QI")
_TOKEN_MAX = (1 << 64) - 1


class PythonTable(LockTable):
    """The reference implementation of `interface.Table`."""

    name: ClassVar[str] = "python"

    def inbox(self) -> PythonInbox:
        """See `Table.inbox`."""
        return PythonInbox(self)

    def read_run(self, link: Link, data: bytes) -> TurnRun | None:
        """See `Table.read_run`."""
        commands = split_uniform(data)
        return None if commands is None else new_run((link, FRAMES, data, commands, len(commands)))

    def afford(self, run: TurnRun, room: int) -> tuple[int, int]:
        """See `Table.afford`."""
        return work.afford(self, run.link, run.commands, room)

    def apply_batch(
        self, payload: bytes, term: int, now_ns: int, runs: Sequence[TurnRun] | None,
        replies: Replies | None,
    ) -> bytes:  # fmt: skip
        """See `Table.apply_batch`."""
        if runs is None:
            decoded = batches.decode(payload, term, self.connections, self.version)
            answers = self.answer(now_ns, decoded)
        else:
            answers = self.answer(now_ns, [(run.link, run.commands) for run in runs])
        if replies is not None:
            replies += answers
        return b"".join([_REPLY_HEAD.pack(number, len(data)) + data for number, data in answers])

    def forget_events(self) -> None:
        """See `Table.forget_events`."""
        self.events.clear()
        self.refused.clear()

    @classmethod
    def load(cls, image_bytes: bytes, /) -> Self:
        """See `Table.load`."""
        return image.load_as(cls, image_bytes)

    def pieces(self) -> Iterator[bytes]:
        """See `Table.pieces`."""
        return image.pieces(self)

    def copy_cost(self) -> int:
        """See `Table.copy_cost`."""
        return image.copy_cost(self)

    def key(self, key: bytes) -> KeyRecord | None:
        """See `Table.key`."""
        slot = self.slots.get(key)
        if not isinstance(slot, Queue):
            return None if slot is None else KeyRecord(self._ticket_record(slot), 0, 0, 1, 1)
        holder, waiters = slot.holder, (slot.attached, slot.detached)
        if holder is None:
            return KeyRecord(None, *waiters, 0, None)
        if isinstance(holder, Holders):
            oldest = self._ticket_record(holder.oldest())
            return KeyRecord(oldest, *waiters, holder.count, holder.limit)
        return KeyRecord(self._ticket_record(holder), *waiters, 1, 1)

    def ticket(self, key: bytes, token: int) -> TicketRecord | None:
        """See `Table.ticket`."""
        found = self.holders(key, token - 1, 1)
        return found[0] if found and found[0].token == token else None

    def holders(self, key: bytes, after: int, limit: int) -> list[TicketRecord]:
        """See `Table.holders`."""
        _, tickets = holders_of(self, key, min(max(after, 0), _TOKEN_MAX).to_bytes(8, "big"))
        return [self._ticket_record(ticket) for ticket in islice(tickets, limit)]

    def shared(self, keys: list[bytes]) -> list[bytes]:
        """See `Table.shared`."""
        if not self.shared_keys:
            return []
        return [key for key in keys if (ticket := self.ticket_of(key)) and limit_of(ticket) > 1]

    def queue(self, key: bytes, after: int, limit: int) -> list[WaiterRecord]:
        """See `Table.queue`."""
        slot = self.slots.get(key)
        waiters = slot.attached_after(after) if isinstance(slot, Queue) else ()
        return [self._waiter_record(waiter) for waiter in islice(waiters, limit)]

    def scan_waiters(
        self, step: int, after: int = 0, key: bytes | None = None
    ) -> Iterator[list[WaiterRecord]]:
        """See `Table.scan_waiters`."""
        for waiters in self.line.steps(step):
            wanted = (w for w in waiters if w.joined > after and (key is None or key in w.keys))
            yield [self._waiter_record(waiter) for waiter in wanted]

    def scan_keys(self, step: int) -> Iterator[list[bytes]]:
        """See `Table.scan_keys`."""
        # A dict must not change during iteration, so its keys have to be copied. That takes about
        # 20 ms for a million keys, so it waits until the caller asks for a second step.
        first = dict.fromkeys(islice(self.slots, step))
        if first:
            yield list(first)
        if len(first) == step:
            left = iter(list(self.slots))
            while part := list(islice(left, step)):
                yield [key for key in part if key not in first]

    def tokens(
        self, keys: list[bytes], clients: Container[bytes] | None = None
    ) -> dict[bytes, int]:
        """See `Table.tokens`."""
        return {
            key: int.from_bytes(ticket[0], "big")
            for key in keys
            if (ticket := self.ticket_of(key)) and (clients is None or ticket[5] in clients)
        }

    def count_waiters(self, keys: list[bytes]) -> dict[bytes, int]:
        """See `Table.count_waiters`."""
        return {
            key: slot.attached + slot.detached if isinstance(slot, Queue) else 0
            for key, slot in zip(keys, map(self.slots.get, keys), strict=True)
            if slot is not None
        }

    def _ticket_record(self, ticket: Ticket) -> TicketRecord:
        return TicketRecord(
            int.from_bytes(ticket[0], "big"),
            keys_of(ticket),
            ticket[1],
            ticket[5],
            ticket[4][2],
            self.lease_end(ticket),
            limit_of(ticket),
            label_of(self, ticket),
        )

    def _waiter_record(self, waiter: Waiter) -> WaiterRecord:
        link = waiter.link
        state: WaiterState = "attached" if link else "detached"
        return WaiterRecord(
            waiter.joined,
            waiter.keys,
            waiter.client,
            "held_back" if self.is_held_back(waiter) else state,
            link.number if link else None,
            waiter.arrived_ns,
            waiter.wait_end_ns if waiter.wait_bucket is not None else None,
            waiter.limit,
        )
