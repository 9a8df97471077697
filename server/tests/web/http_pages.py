"""Builds the HTTP pages from fake lock data, without running a server."""

import asyncio

from ticketing_server.dispatcher.interface import Counters, TicketInfo, WaiterInfo
from ticketing_server.protocol.limits import Limits
from ticketing_server.table.reports import ContendedKey, Histogram
from ticketing_server.web.metrics import MetricsPage, ServerState
from ticketing_server.web.site import Request, Response, Site, host_names
from ticketing_server.web.status import StatusPage

EVIL = "<script>alert(1)</script>"


class FewLocks:
    """A fake dispatcher that implements only what the pages need."""

    def __init__(self) -> None:
        self.tickets = [
            TicketInfo(
                token=2**64 - 1,
                keys=(b"a b\n", EVIL.encode()),
                owner=2**63,
                client=1,
                connection=None,
                label=EVIL,
                peer="127.0.0.1:1",
                held_ns=1_500_000_000,
                left_ns=2_000_000_000,
            )
        ]
        self.waiters = [
            WaiterInfo(1, (b"a b\n",), 7, "attached", 3, "w;go/1", "p", 10**9, None),
            WaiterInfo(2, (b"a b\n",), 8, "detached", None, "v;rust/1", "p", 10**9, 5 * 10**9),
        ]

    def counters(self) -> Counters:
        return Counters(
            requests={("acquire", "granted"): 5, ("acquire", "timed_out"): 2},
            errors={3: 4},
            grants_immediate=3,
            grants_handoff=2,
            tickets_ended={"released": 4, "lease_over": 1},
            tickets=1,
            held_keys=2,
            waiters_attached=1,
            waiters_detached=1,
            longest_queue=2,
            oldest_waiter_age_ns=10**9,
            wait={"granted": Histogram((1_000_000, 10**9), [1, 2, 3], 7 * 10**9)},
            hold=Histogram((1_000_000,), [4, 1], 10**9),
            connections={(4, "tcp", "go"): 2, (4, "tls", "go"): 1, (3, "tcp", "other"): 1},
            handshakes=1,
            connections_closed={"eof": 9},
            handshake_failures={"auth_failed": 4},
            received_bytes=100,
            sent_bytes=200,
        )

    def contended_keys(self) -> list[ContendedKey]:
        return [ContendedKey(b"a b\n", waits=3, total_wait_ns=2_500_000_000, gave_up=1)]

    def overview(self, limit: int) -> tuple[list[TicketInfo], list[WaiterInfo]]:
        return self.tickets[:limit], self.waiters[:limit]


class ManualClock:
    def __init__(self) -> None:
        self.now_s = 100.0

    def __call__(self) -> float:
        return self.now_s


class Part:
    """A fake console component that echoes each request."""

    def __init__(self, *names: str) -> None:
        self.names = names

    async def answer(self, name: str, request: Request) -> Response:
        return Response(200, f"{name} {request.query}".encode())


class Pages:
    """Serves the HTTP pages from a `FewLocks` dispatcher, and records denied requests."""

    def __init__(self, token: str = "", names: tuple[str, ...] = ()) -> None:
        self.dispatcher = FewLocks()
        self.clock = ManualClock()
        self.state = ServerState("0.1.0", "python", Limits(connections=77), loop_lag_s=0.25)
        self.denied: list[str] = []
        self.site = Site(
            metrics=MetricsPage(self.dispatcher.counters, self.state),
            status=StatusPage(
                self.dispatcher,  # type: ignore[arg-type]
                self.dispatcher.counters,
                self.state,
                self.clock,
            ).render,
            state=self.state,
            token=token,
            host_names=host_names(names),
            queries=Part("keys"),
            actions=Part("release"),
            denied=lambda reason, request: self.denied.append(reason),
        )

    def get(
        self, path: str, *, method: str = "GET", local: bool = True, **headers: str
    ) -> Response:
        named = {"host": "127.0.0.1:5228", **headers}
        answer = self.site.respond(Request(method, path, named, local))
        return answer if isinstance(answer, Response) else asyncio.run(answer)
