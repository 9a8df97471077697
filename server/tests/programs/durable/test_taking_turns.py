"""Both servers take turns on one directory, and are killed under load. `--turns` says how often."""

import os
import random
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import count
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import formats_gen as f

from tests.plain_client import PlainClient
from tests.programs.admin_tool import PYTHON_TOOL
from tests.programs.durable_servers import (
    FILLER,
    durable,
    holder_tokens,
    inspect,
    make_table_large,
    wait_for_grants,
)
from tests.programs.flood import acquire, flooder, release
from tests.programs.marks import starts_both
from tests.programs.servers import PYTHON, Server
from tools.builds.released import RECORDED
from tools.release.fixtures import FIXTURES

pytestmark = [pytest.mark.slow, starts_both]

MOMENTS = ("load", "start-up", "segment", "snapshot")
WEIGHTS = (4, 2, 2, 1)
"""How often each moment is drawn, once both servers have been killed at each."""
HELD_MAX = 2_000
LARGE_FROM_TURN = 165
"""From here on, the table is large, so its snapshots take longer, and each turn is much slower."""
FILLERS = 4
"""Each client has only a share of an entry, so it takes several to fill the log quickly."""


class Ledger:
    """Records what the servers have confirmed, and how they have contradicted it."""

    def __init__(self) -> None:
        self.held: dict[bytes, int] = {}
        self.released: list[bytes] = []
        self.last_token = 0
        self.counts: Counter[str] = Counter()
        self.faults: Counter[str] = Counter()
        self._numbers = count(1)
        self._random = random.Random()

    def work(self, client: PlainClient) -> None:
        """Acquire some new keys, and release some old ones."""
        keys = {next(self._numbers): b"" for _ in range(self._random.randint(1, 16))}
        requests = [acquire(number, b"key %d" % number, wait_ms=0) for number in keys]
        for key in self._random.sample(list(self.held), max(0, len(self.held) - HELD_MAX)):
            # Until the reply arrives, the key may or may not be held.
            keys[number := next(self._numbers)] = key
            requests.append(release(number, self.held.pop(key), key))
        for op, body in client.ask(requests):
            number = int.from_bytes(body[:8])
            if op == c.REPLY_GRANTED:
                token = self.held[b"key %d" % number] = int.from_bytes(body[8:16])
                self.faults["fallen tokens"] += token <= self.last_token
                self.last_token = max(self.last_token, token)
                self.counts["grants"] += 1
            elif op == c.REPLY_RELEASED:
                self.released.append(keys[number])
                self.counts["releases"] += 1
            else:
                self.faults[f"replies {op:c}"] += 1

    def check(self, server: Server) -> None:
        """Compare the tickets, and the keys released since the last check, with the server's."""
        expected = [(key, [token]) for key, token in self.held.items()]
        expected += [(key, []) for key in self.released]
        with flooder(server) as client:
            for begin in range(0, len(expected), 500):
                part = dict(enumerate(expected[begin : begin + 500], 1))
                for op, body in client.ask([inspect(at, key) for at, (key, _) in part.items()]):
                    assert op == c.REPLY_HOLDERS, body
                    _, tokens = part[int.from_bytes(body[:8])]
                    fault = "lost grants" if tokens else "lost releases"
                    self.faults[fault] += holder_tokens(body) != tokens
        self.counts["keys checked"] += len(expected)
        self.released.clear()


def with_high_tokens(path: Path) -> None:
    """Create a directory whose tokens are ahead of the clock, which would hide a lost counter."""
    backup = FIXTURES / RECORDED[-1] / "backup"
    words = [f"--snapshot={backup}", "--slots=1", "--restart-grace=0", f"--tokens-above={1 << 62}"]
    assert PYTHON_TOOL.run(["restore", f"--data-dir={path}", *words]) == 0


def until_killed(server: Server, step: Callable[[PlainClient], object]) -> None:
    with suppress(ConnectionError), flooder(server) as client:
        while True:
            step(client)


def await_change(path: Path, *prefixes: str) -> None:
    """Return as soon as a file with one of these prefixes appears or disappears."""

    def names() -> set[str]:
        return {name for name in os.listdir(path) if name.startswith(prefixes)}

    before = names()
    eventually(lambda: names() != before, f"one of {prefixes} changes", 3 * WAIT_S, every_s=0.0002)


def kill_under_load(server: Server, path: Path, ledger: Ledger, moment: str) -> None:
    with ThreadPoolExecutor(1 + FILLERS) as pool:
        loads = [pool.submit(until_killed, server, ledger.work)]
        for _ in range(0 if moment == "load" else FILLERS):
            loads.append(pool.submit(until_killed, server, lambda it: list(it.ask(FILLER))))
        try:
            if moment == "load":
                time.sleep(random.uniform(0, 0.3))
            elif moment == "segment":
                await_change(path, random.choice([f.SPARE_FILE, f.SEGMENT_PREFIX]))
            else:
                await_change(path, f.SNAPSHOT_PREFIX)
            # The later steps follow within a few syncs.
            time.sleep(random.choice([0, random.uniform(0, 0.005), random.uniform(0, 0.02)]))
            assert server.alive, server.log
        finally:
            server.kill()
        for load in loads:
            load.result()


def begin_to_read(server: Server, path: Path) -> None:
    """Start the server, and return once it has opened its directory."""

    def is_open() -> bool:
        assert server.alive, server.log
        with suppress(FileNotFoundError):
            links = Path(f"/proc/{server.pid}/fd").iterdir()
            return any(link.readlink() == path / "lock" for link in links)
        return False

    server.begin()
    eventually(is_open, "the directory is opened", every_s=0.001)


def leftovers(path: Path) -> Iterator[str]:
    """Yield the signs of work that a kill has interrupted."""
    snapshots = [file.name for file in path.glob(f"{f.SNAPSHOT_PREFIX}*")]
    if any(name.endswith(f.TEMPORARY_SUFFIX) for name in snapshots):
        yield "left a partial snapshot"
    elif len(snapshots) > 1:
        yield "left two snapshots"
    if (spare := path / f.SPARE_FILE).exists() and spare.stat().st_size % (4 << 20):
        yield "left a partial segment"


@pytest.mark.needs_proc
def test_no_grant_is_lost_and_no_token_falls(
    program: list[str], tmp_path: Path, pytestconfig: pytest.Config
) -> None:
    """REQ-DURABLE-KEEPS"""
    commands = {"ticketingd": program, "ticketing-server": PYTHON}
    moments = [moment for moment in MOMENTS for _ in commands]
    turns = pytestconfig.getoption("--turns", None) or len(moments)
    moments += random.choices(MOMENTS, WEIGHTS, k=max(0, turns - len(moments)))
    with_high_tokens(tmp_path)
    ledger, kills, is_large = Ledger(), Counter[str](), False
    reading_s: dict[str, float] = {}
    for turn, moment in enumerate(moments[:turns]):
        name = list(commands)[turn % 2]
        with closing(durable(commands[name], tmp_path)) as server:
            begin_to_read(server, tmp_path)
            if moment == "start-up":
                time.sleep(random.uniform(0, reading_s[name]))
                assert server.alive, server.log
                server.kill()
                kills["before it was ready"] += "is ready" not in server.log
            else:
                begun_s = time.monotonic()
                server.wait_ready()
                reading_s[name] = time.monotonic() - begun_s
                ledger.check(server)
                wait_for_grants(server)
                if turn >= LARGE_FROM_TURN and not is_large:
                    make_table_large(server)
                    is_large = True
                kill_under_load(server, tmp_path, ledger, moment)
            assert not +ledger.faults, f"in turn {turn}:\n{server.log}"
        kills.update([f"{name} in {moment}", *leftovers(tmp_path)])
    for command in commands.values():
        with durable(command, tmp_path) as server:
            ledger.check(server)
            wait_for_grants(server)
            with flooder(server) as client:
                ledger.work(client)
    print(f"\n{turns} kills: {dict(sorted(kills.items()))}\n{dict(ledger.counts)}")
    assert not +ledger.faults


def test_the_ledger_notices_a_directory_that_was_set_back(
    program: list[str], tmp_path: Path
) -> None:
    path, copy, ledger = tmp_path / "data", tmp_path / "copy", Ledger()
    with_high_tokens(path)
    shutil.copytree(path, copy)
    for directory in (path, copy):
        assert not +ledger.faults
        with durable(program, directory) as server, flooder(server) as client:
            ledger.check(server)
            ledger.work(client)
    assert set(+ledger.faults) == {"lost grants", "fallen tokens"}
