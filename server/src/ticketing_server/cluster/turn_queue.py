"""The queue of requests that have not been added to the log yet."""

from collections import deque
from collections.abc import Iterable, Iterator

from ticketing_server.cluster.entries import BYTES_MAX, REQUESTS_MAX
from ticketing_server.table.batches import RUN_BYTES, TurnRun, cut
from ticketing_server.table.interface import SHARE_MAX, WORK_MAX, Table
from ticketing_server.table.link import TableLink


class TurnQueue:
    """A request queue that gives all clients fair access to the log.

    No client has to wait for another client's entire backlog. Each client's requests stay in order,
    even if it reconnects.
    """

    def __init__(self) -> None:
        """Create an empty queue."""
        self._runs: deque[TurnRun] = deque()
        self._outstanding: dict[bytes, int] = {}
        """The number of requests from each client that have not been applied yet.

        The count includes requests from the client's earlier connections, so reconnecting doesn't
        reset it.
        """
        self._busy: dict[bytes, int] = {}
        """The clients that used up their quota in a log entry that has not been applied yet.

        Each value is the number of requests that the client has in such entries.
        """
        self.requests = 0
        self.size = 0

    def __len__(self) -> int:
        """Return the number of `TurnRun` items in the queue."""
        return len(self._runs)

    def __iter__(self) -> Iterator[TurnRun]:
        """Iterate over the queued `TurnRun` items."""
        return iter(self._runs)

    @property
    def is_full(self) -> bool:
        """Whether the queue is full, in which case client input should be paused."""
        return self.requests >= REQUESTS_MAX or self.size >= BYTES_MAX

    @property
    def is_half_full(self) -> bool:
        """Whether the queue is at least half full.

        If so, busy clients must wait, to leave space for others.
        """
        return self.requests >= REQUESTS_MAX // 2 or self.size >= BYTES_MAX // 2

    @property
    def has_only_busy_clients(self) -> bool:
        """Whether every queued request is from a client that already has its quota in the log."""
        return bool(self._busy) and all(run.link.client in self._busy for run in self._runs)

    def add(self, run: TurnRun) -> None:
        """Append a batch of commands to the queue."""
        self._runs.append(run)
        link, _, body, _, requests = run
        self._outstanding[link.client] = self._outstanding.get(link.client, 0) + requests
        self.requests += requests
        self.size += RUN_BYTES + len(body)

    def clear(self) -> None:
        """Empty the queue."""
        self.applied(self._runs)
        self._runs.clear()
        self.requests = self.size = 0

    def outstanding(self, link: TableLink) -> int:
        """Return how many requests from this connection's client have yet to be applied."""
        return self._outstanding.get(link.client, 0)

    def clients(self) -> Iterable[bytes]:
        """Return the clients that have outstanding requests."""
        return self._outstanding.keys()

    def applied(self, runs: Iterable[TurnRun]) -> None:
        """Reduce the clients' pending request counts after runs are applied or dropped."""
        outstanding, busy = self._outstanding, self._busy
        for link, _, _, _, requests in runs:
            client = link.client
            if (left := outstanding.pop(client, 0) - requests) > 0:
                outstanding[client] = left
            if busy and (left := busy.pop(client, 0) - requests) > 0:
                busy[client] = left

    def take(self, table: Table) -> tuple[list[TurnRun], int]:
        """Dequeue the requests for the next log entry, and return them with their total cost.

        Each client first gets a fixed quota of the entry's work budget. Any remaining budget goes
        to the oldest requests.
        """
        fit_to_budget = table.fit_to_budget
        if self.requests < SHARE_MAX and self.size < BYTES_MAX:
            # Usually, all requests together cost less than one client's quota.
            work = sum([fit_to_budget(run, SHARE_MAX)[1] for run in self._runs])
            if work < SHARE_MAX:
                everything = list(self._runs)
                self._runs.clear()
                self.requests = self.size = 0
                return everything, work
        taken: list[TurnRun] = []
        work = size = requests = 0
        for share in (SHARE_MAX, WORK_MAX):
            runs = self._runs
            budget = WORK_MAX - work
            deferred: list[TurnRun] = []
            left: dict[bytes, int] = {}
            while runs and budget > 0 and size < BYTES_MAX:
                run = runs.popleft()
                client = run.link.client
                quota = left.get(client, share)
                if quota <= 0:
                    deferred.append(run)
                    continue
                count, cost = fit_to_budget(run, quota if quota < budget else budget)
                # A single request can cost more than the log entry's whole work budget. Deduct no
                # more than this client's quota from the budget, so that some of it is left for
                # other clients' requests.
                budget -= cost if cost < quota else quota
                work += cost
                if count < run.requests:
                    run, rest = cut(run, count)
                    deferred.append(rest)
                    self.size += RUN_BYTES
                    quota = 0
                left[client] = quota - cost
                size += RUN_BYTES + len(run.body)
                requests += run.requests
                taken.append(run)
            runs.extendleft(reversed(deferred))
            if share == SHARE_MAX:
                quotas = left
                if deferred:
                    self._move_back({run.link.client for run in deferred})
            if not runs:
                break
        if work >= SHARE_MAX:
            self._mark_busy(taken, quotas)
        self.requests -= requests
        self.size -= size
        return taken, work

    def _mark_busy(self, taken: list[TurnRun], quotas: dict[bytes, int]) -> None:
        """Record which clients used up their quota. `quotas` holds what each client has left."""
        for run in taken:
            client = run.link.client
            if quotas.get(client, SHARE_MAX) <= 0:
                self._busy[client] = self._busy.get(client, 0) + run.requests

    def _move_back(self, clients: set[bytes]) -> None:
        """Move these clients' requests to the back of the queue.

        This is called for clients that have used up their quota.
        """
        self._runs = deque(sorted(self._runs, key=lambda run: run.link.client in clients))
