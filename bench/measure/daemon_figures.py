"""Starts `ticketingd`, with or without TLS, and measures its memory and hand-offs."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from operator import itemgetter
from pathlib import Path

from ticketing_server.testing import ServerProcess, make_certificates

from measure import daemon, load, servers
from measure.figure import OURS, Figure, Gate, Plan, Round, delay_us
from measure.hand_off_figures import JOB
from measure.servers import Running


@contextmanager
def running(*, tls: bool = False, program: str = "") -> Iterator[Running]:
    """Start ticketingd. With `tls`, the port belongs to a tunnel that adds TLS."""
    with ExitStack() as stack:
        server = stack.enter_context(closing(ServerProcess()))
        server.program = [program or daemon.program()]
        if tls:
            files = make_certificates(Path(stack.enter_context(tempfile.TemporaryDirectory())))
            server.arguments = [f"--tls-cert={files.server_cert}", f"--tls-key={files.server_key}"]
        server.start()
        os.sched_setaffinity(server.pid, {servers.SERVER_CPU})
        port = server.address[1]
        if tls:
            port = stack.enter_context(_tunnel(port, files.ca))
        yield Running("ticketing", port, server.pid)


@contextmanager
def _tunnel(port: int, ca: Path) -> Iterator[int]:
    command = [sys.executable, str(Path(__file__).with_name("tunnel.py")), str(port), str(ca)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as tunnel:
        try:
            os.sched_setaffinity(tunnel.pid, {servers.GENERATOR_CPU})
            assert tunnel.stdout is not None
            yield int(tunnel.stdout.readline())
        finally:
            tunnel.kill()


def resident_mb(pid: int, field: str) -> dict[str, float]:
    """Return a field of the process's status, such as `VmRSS`."""
    status = Path(f"/proc/{pid}/status").read_text()
    return {"mb": int(status.partition(f"{field}:")[2].split()[0]) * 1024 / 1e6}


def _memory(plan: Plan, *, tls: bool) -> Iterator[Round]:
    for _ in range(plan.rounds):
        with running(tls=tls) as ours:
            idle = resident_mb(ours.pid, "VmRSS")
            load.run(ours, seconds=plan.seconds / 2, warmup=0.1, in_flight=64)
            yield {"start": idle, OURS: resident_mb(ours.pid, "VmHWM") | {"idle_mb": idle["mb"]}}


def _hand_off(plan: Plan) -> Iterator[Round]:
    for _ in range(plan.rounds):
        round_trip = load.run_on_mirror(seconds=plan.seconds, connections=1, in_flight=1)
        with running() as ours:
            hand_off = load.run(ours, seconds=plan.seconds, **JOB)
        yield {"round trip": round_trip, "hand-off": hand_off}


def _memory_figure(name: str, idle_mb: float | None, *, tls: bool = False) -> Figure:
    return Figure(
        name,
        f"`ticketingd`{' with TLS' * tls}",
        "start",
        OURS,
        itemgetter("mb"),
        "MB",
        10.0,
        at_least=False,
        measure=partial(_memory, tls=tls),
        needs=("ticketingd",),
        is_absolute=True,
        also=Gate(itemgetter("idle_mb"), idle_mb, False, is_absolute=True) if idle_mb else None,
        table="memory",
    )


FIGURES = (
    _memory_figure("ticketingd-memory", 5.0),
    _memory_figure("ticketingd-tls-memory", None, tls=True),
    Figure(
        "ticketingd-hand-off",
        "ticketingd",
        "round trip",
        "hand-off",
        delay_us,
        "µs",
        1.3,
        at_least=False,
        measure=_hand_off,
        needs=("ticketingd",),
        table="hand-off",
    ),
)
