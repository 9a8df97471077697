"""Collects the reference table's input in memory mode, and spreads expensive input over turns."""

from ticketing_server.protocol.commands import CONNECT_COMMAND, DISCONNECT_COMMAND
from ticketing_server.protocol.wire import INSPECT, Command, split, split_uniform
from ticketing_server.table import batches
from ticketing_server.table.batches import Run
from ticketing_server.table.interface import SHARE_MAX, WORK_MAX, Replies
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.lock_table import LockTable
from ticketing_server.table.python.work import fit_to_budget

_INSPECT_HEAD = bytes((INSPECT, 0))


class PythonInbox:
    """The reference implementation of `interface.Inbox`."""

    def __init__(self, table: LockTable) -> None:
        self.late: set[int] = set()
        self._table = table
        self._links: dict[int, TableLink] = {}
        self._partial_frames: dict[int, bytes] = {}
        self._runs: list[Run] = []
        self._later: list[Run] = []
        """The requests that the previous turn deferred."""
        self._has_inspects = False
        """Whether the next turn has an inspect request, which is small but may be expensive."""
        self._has_refused = False
        """Whether the next call to `turn` only completes the last one, and gets no new budget."""

    def connect(self, link: TableLink) -> None:
        """See `Inbox.connect`."""
        self._links[link.number] = link
        self._runs.append((link, [CONNECT_COMMAND]))

    def feed(self, number: int, data: bytes) -> tuple[bytes, bytes] | None:
        """See `Inbox.feed`."""
        if self._partial_frames:
            data = self._partial_frames.pop(number, b"") + data
        commands = split_uniform(data)
        if commands is not None:
            self._runs.append((self._links[number], commands))
            return None
        pongs: list[bytes] = []
        commands, used, bad = split(data, pongs, self._links[number].protocol)
        if commands:
            self.add(number, commands)
            # Searching the bytes first is much faster than looking at every command.
            if _INSPECT_HEAD in data and any(command[0] == INSPECT for command in commands):
                self._has_inspects = True
        if bad is not None:
            return b"".join(pongs), data[used:]
        if used < len(data):
            self._partial_frames[number] = data[used:]
        return (b"".join(pongs), b"") if pongs else None

    def add(self, number: int, commands: list[Command]) -> None:
        """See `Inbox.add`."""
        self._runs.append((self._links[number], commands))

    def force_release(self, token: bytes, key: bytes) -> None:
        """See `Inbox.force_release`."""
        run = batches.force_release(token, key)
        self._runs.append((run.link, run.commands))

    def detach(self, number: int) -> None:
        """See `Inbox.detach`."""
        self._partial_frames.pop(number, None)
        self._runs.append((self._links.pop(number), [DISCONNECT_COMMAND]))

    def turn(self, now_ns: int) -> tuple[Replies, int, bool]:
        """See `Inbox.turn`."""
        table = self._table
        runs = self._runs
        self._runs = []
        if (self._later or table.waiting_sets or self._has_inspects) and not self._has_refused:
            self._has_inspects = False
            runs = self._take_within_budget(runs)
        replies = table.answer(now_ns, runs)
        self._has_refused = bool(table.refused)
        for link, _ in table.refused:
            self._later = [run for run in self._later if run[0] is not link]
            self.late.discard(link.number)
        wake_at = now_ns if self._later else table.wake_at()
        return replies, wake_at, self._has_refused or bool(table.events)

    def _take_within_budget(self, runs: list[Run]) -> list[Run]:
        """Return the requests that fit within the work budget, and defer the rest.

        While multi-key requests are waiting, a single request can cause a lot of work. Connections
        take turns, so that a busy one can't hold up the others. Requests from closing connections
        are never deferred, because their replies must be sent now. CONNECT commands are also
        exempt, because deferring one could make the client miss `dropped` frames.
        """
        budget = WORK_MAX
        taken = list[Run]()
        shares = dict[int, int]()
        unserved = dict[int, list[Run]]()
        served = dict[int, list[Run]]()
        for link, commands in (*self._later, *runs):
            number = link.number
            if number in self._links and commands != [CONNECT_COMMAND]:
                share = shares.get(number, SHARE_MAX)
                if share <= 0 or budget <= 0:
                    late = served if number in shares else unserved
                    late.setdefault(number, []).append((link, commands))
                    continue
                count, cost = fit_to_budget(self._table, link, commands, share)
                budget -= min(cost, SHARE_MAX)
                shares[number] = share - cost
                if count < len(commands):
                    served[number] = [(link, commands[count:])]
                    commands = commands[:count]
            taken.append((link, commands))
        self._later = [run for runs in (unserved | served).values() for run in runs]
        self.late.clear()
        self.late.update(link.number for link, _ in self._later)
        return taken
