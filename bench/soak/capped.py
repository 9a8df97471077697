"""Runs the attacks against servers whose memory is capped, for `attacks --max-memory`.

The cap is `ulimit -v`, which needs no privileges. A container would also count the snapshot
subprocess, so the resident memory of both processes together must stay below the cap too.
"""

import multiprocessing
import os
import re
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from multiprocessing.process import BaseProcess
from pathlib import Path

import ticketing
import ticketing.sync
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.settings.values import MIB
from ticketing_server.testing import ClusterProcesses, ServerProcess, start_together

from bench.measure import release_build
from bench.soak.attackers import ATTACKS, MEMORY_ATTACKS
from bench.soak.memory_costs import memory_of
from bench.soak.raw_client import Victim, victim_of

LEASE_S = 10.0 * TIME_SCALE
REFUSED_S = 1.0
"""How long an attack goes on after its first refusal, unless it is one of `MEMORY_ATTACKS`."""
FILL_S = 180.0 * TIME_SCALE
"""The time limit for one of `MEMORY_ATTACKS`."""
RECOVERY_S = 90.0 * TIME_SCALE
"""How long the attacker's tickets may keep the table full after the attack."""
_HIGH_LIMITS = {"max_held_keys": "1000000", "max_waiters": "1000000"}
_REFUSAL = re.compile(r"limit_reached.*?resource=(\w+)")
_TROUBLE = re.compile(r".*(MemoryError|memory allocation|\bbug\b).*")


class Failure(Exception):
    """Raised if a server didn't withstand an attack."""


class Peaks:
    """The most memory that any server has used, in bytes."""

    def __init__(self, servers: Sequence[ServerProcess]) -> None:
        self.resident = self.address_space = 0
        self._pids = [server.pid for server in servers]
        self._has_ended = threading.Event()
        self._thread = threading.Thread(target=self._watch)
        self._thread.start()

    def _watch(self) -> None:
        while not self._has_ended.wait(0.05):
            for pid in self._pids:
                together = memory_of(pid) + sum(map(memory_of, _subprocesses_of(pid)))
                self.resident = max(self.resident, together, memory_of(pid, "VmHWM"))
                self.address_space = max(self.address_space, memory_of(pid, "VmPeak"))

    def close(self) -> None:
        """Stop measuring."""
        self._has_ended.set()
        self._thread.join()


def _subprocesses_of(pid: int) -> list[int]:
    try:
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        # Until a child has started its own program, it reports its parent's memory.
        return [int(c) for c in children if b"snapshot" in Path(f"/proc/{c}/cmdline").read_bytes()]
    except OSError:
        return []


def _attack(name: str, victim: Victim) -> None:
    if name in ATTACKS:
        # Many of these complain if they are refused. `Trial` judges them by the server's log.
        os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    (ATTACKS | MEMORY_ATTACKS)[name](victim)


@dataclass(frozen=True)
class Trial:
    """The cap in bytes, the lock table, and the time for an attack that reaches no limit."""

    cap: int
    table: str
    seconds: float
    sets_max_memory: bool = True
    """False gives a control whose limits ignore the cap."""

    def run_all(self, modes: Sequence[str], names: Sequence[str]) -> bool:
        """Print a line for each attack in each mode, and return whether all were withstood."""
        is_good = True
        for mode in modes:
            for name in names:
                if mode == "ticketingd" and name.endswith("_v3"):
                    print(f"{mode:10} {name:24} skipped, because ticketingd has no version 3")
                    continue
                try:
                    result = self.run(mode, name)
                except (Failure, OSError, ticketing.TicketingError) as error:
                    result, is_good = f"FAILED: {type(error).__name__}: {error}", False
                print(f"{mode:10} {name:24} {result}", flush=True)
        return is_good

    def run(self, mode: str, name: str) -> str:
        """Attack fresh servers, and describe the result. Raise `Failure` if it is bad."""
        with self._serving(mode) as (servers, url), ExitStack() as stack:
            peaks = stack.enter_context(closing(Peaks(servers)))
            client = ticketing.sync.connect(url, secret="", lease=LEASE_S)
            ticket = stack.enter_context(client).acquire("quiet")
            target, living = servers[0], list(servers)
            victim = Victim(target.address, ("", 0), b"")
            if mode != "ticketingd":
                victim = victim_of(target)
            attacker = multiprocessing.get_context("spawn").Process(
                target=_attack, args=(name, victim)
            )
            attacker.start()
            try:
                refused = self._wait(name, attacker, target)
                _check_alive(living)
                ticket.extend()
                if refused and mode == "cluster":
                    living.pop(0).kill()
            finally:
                attacker.kill()
                attacker.join()
            ticket.extend()
            ticket.release()
            _grant_again(client)
            _check_alive(living)
        result = f"{peaks.resident // MIB:4} MiB resident, {peaks.address_space // MIB:4} reserved"
        if peaks.resident > self.cap:
            raise Failure(result)
        return f"{result}; {f'refused at {refused}' if refused else 'reached no limit'}"

    def _wait(self, name: str, attacker: BaseProcess, target: ServerProcess) -> str:
        """Wait until the attack is over, and return the limits that it reached."""
        must_finish = name in MEMORY_ATTACKS
        ends_s = time.monotonic() + (FILL_S if must_finish else self.seconds)
        while attacker.is_alive() and time.monotonic() < ends_s:
            attacker.join(0.1)
            if not must_finish and _REFUSAL.search(target.log):
                attacker.join(REFUSED_S)
                break
        _check_alive([target])
        refused = ", ".join(dict.fromkeys(_REFUSAL.findall(target.log)))
        if must_finish and not refused:
            raise Failure("the attack was never refused")
        if attacker.exitcode != 0 if must_finish else attacker.exitcode and not refused:
            raise Failure(f"the attacker failed or did not finish in time:\n{target.log[-2000:]}")
        return refused

    @contextmanager
    def _serving(self, mode: str) -> Iterator[tuple[list[ServerProcess], str]]:
        """Yield the capped servers, with the leader first, and their URL."""
        settings = {"max_memory": str(self.cap)} if self.sets_max_memory else {**_HIGH_LIMITS}
        if mode != "ticketingd":
            settings |= {"engine": self.table, "listen_v3": "127.0.0.1:0"}
        with (
            tempfile.TemporaryDirectory(prefix="ticketing-capped-") as folder,
            ExitStack() as stack,
        ):
            if mode == "durable":
                settings["data_dir"] = folder
            cluster = ClusterProcesses(Path(folder), 3, **settings) if mode == "cluster" else None
            servers = cluster.nodes if cluster else [ServerProcess(env=None, **settings)]
            for server in servers:
                stack.callback(server.close)
                program = [release_build.program()] if mode == "ticketingd" else server.program
                limit = f'ulimit -v {self.cap // 1024} && exec "$@"'
                server.program = ["sh", "-c", limit, "sh", *program]
            start_together(servers)
            if cluster is None:
                yield servers, servers[0].url
            else:
                leader = cluster.leader(unanimous=True)
                yield servers[leader:] + servers[:leader], cluster.url


def _check_alive(servers: Sequence[ServerProcess]) -> None:
    for server in servers:
        trouble = _TROUBLE.search(server.log)
        if trouble or not server.alive:
            raise Failure(f"a server broke: {trouble[0] if trouble else server.log[-500:]}")


def _grant_again(client: ticketing.sync.Client) -> None:
    give_up_s = time.monotonic() + RECOVERY_S
    while time.monotonic() < give_up_s:
        with suppress(ticketing.OverloadedError):
            client.acquire("afterwards").release()
            return
        time.sleep(0.2)
    raise Failure(f"the server granted nothing for {RECOVERY_S:.0f} s after the attack")
