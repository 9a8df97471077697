"""The `load …` script commands, which run background clients to generate load."""

import random
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol

from ticketing_server.driver.environment import clean_environment

from ticketing_conformance.adapters.process import Adapter, AdapterBroken, Answer
from ticketing_conformance.adapters.values import Value
from ticketing_conformance.cluster.history import (
    Failure,
    History,
    Holding,
    faults,
    first_grants_ms,
    most_holders,
    parse,
    percentile,
    summary,
)
from ticketing_conformance.cluster.nodes import now_ns
from ticketing_conformance.script.context import SECRET, Arguments, Context, StepFailed
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_conformance.verbs.cluster import POLL_SECONDS, ClusterVerbs

READY_SECONDS = 60.0 * TIME_SCALE
END_SECONDS = 30.0 * TIME_SCALE
OPEN_MS = 30_000
CLIENT = "load"


class Load(Protocol):
    """One or more clients that acquire and release tickets until they are stopped."""

    def end(self) -> History:
        """Stop the clients, and return a history of the tickets that they held."""


class ProcessLoad:
    """Python clients that run in a separate process."""

    def __init__(self, url: str, history: Path, options: dict[str, int]) -> None:
        self._history = history
        words = [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
        self._errors = history.with_suffix(".log").open("w+b")
        module = "ticketing_conformance.cluster.load"
        self._process = subprocess.Popen(
            [sys.executable, "-m", module, f"--url={url}", f"--history={history}", *words],
            env={**clean_environment(), "TICKETING_SECRET": SECRET.decode("ascii")},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
        )
        watchdog = threading.Timer(READY_SECONDS, self._process.kill)
        watchdog.start()
        assert self._process.stdout is not None
        said = self._process.stdout.readline()
        watchdog.cancel()
        if said != b"ready\n":
            self.close()
            raise StepFailed(f"the load did not start: {self._log()}")

    def _log(self) -> str:
        self._errors.seek(0)
        return self._errors.read().decode("utf-8", "replace")[-1000:]

    def wait_for(self, tickets: int, seconds: float) -> None:
        """Wait until the clients have held this many more tickets, or raise StepFailed."""
        deadline = time.monotonic() + seconds
        start = self._history.read_bytes().rfind(b"\n") + 1
        while True:
            found = len(parse(self._history.read_bytes()[start:].decode()).holdings)
            if found >= tickets:
                return
            if time.monotonic() > deadline:
                raise StepFailed(f"the load got {found} of {tickets} tickets in {seconds:g} s")
            time.sleep(POLL_SECONDS)

    def end(self) -> History:
        """Stop the process by closing its stdin, then read the ticket history that it wrote."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        try:
            code = self._process.wait(END_SECONDS)
        except subprocess.TimeoutExpired:
            self.close()
            raise StepFailed(f"the load did not stop: {self._log()}") from None
        if code:
            raise StepFailed(f"the load exited with code {code}: {self._log()}")
        return parse(self._history.read_text(encoding="utf-8"))

    def close(self) -> None:
        """Kill the process."""
        self._process.kill()
        self._process.wait(END_SECONDS)


class MemberLoad:
    """A client in any language, driven through its adapter by a background thread."""

    def __init__(self, name: str, adapter: Adapter, options: dict[str, int], seed: str) -> None:
        self._name = name
        self._adapter = adapter
        self._options = options
        self._random = random.Random(seed)
        self._history = History()
        self._ending = threading.Event()
        self._broken: AdapterBroken | None = None
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        try:
            while not self._ending.is_set():
                self._turn()
        except AdapterBroken as error:
            self._broken = error

    def _turn(self) -> None:
        options = self._options
        fields: dict[str, Any] = {
            "client": CLIENT,
            "key": f"load-{self._random.randrange(options['keys'])}".encode(),
            "lease_ms": options["lease_ms"],
            "wait_ms": options["wait_ms"],
            "as": CLIENT,
        }
        if options["limit"] > 1:
            fields["limit"] = options["limit"]
        answer = self._ask("acquire", fields)
        began_ns = now_ns()
        if answer.status != "ok":
            # Don't count the call as failed if it merely timed out, found the key already held, or
            # received its grant too late.
            if answer.fields.get("kind") not in ("timeout", "held", "lost"):
                self._failed("acquire", answer)
            return
        asked_ns = now_ns()
        ticket = self._ask("ticket", {"ticket": CLIENT})
        until_ns = asked_ns + int(str(ticket.fields.get("remaining_ms", 0))) * 1_000_000
        self._ending.wait(self._random.uniform(0, options["hold_ms"] / 1000))
        ended_ns = min(now_ns(), until_ns)
        released = self._ask("release", {"ticket": CLIENT})
        kind = released.fields.get("kind")
        if released.status != "ok" and kind not in ("lost", "not_held"):
            self._failed("release", released)
        was_lost = kind in ("lost", "not_held") and now_ns() < until_ns
        if ended_ns > began_ns:
            self._history.holdings.append(
                Holding(
                    who=self._name,
                    keys=(fields["key"].decode(),),
                    token=int(str(answer.fields["token"])),
                    began_ns=began_ns,
                    ended_ns=ended_ns,
                    lost=str(kind) if was_lost else "",
                    was_released=released.status == "ok",
                    limit=options["limit"],
                )
            )

    def _ask(self, verb: str, fields: dict[str, Any]) -> Answer:
        return self._adapter.ask(verb, fields, END_SECONDS)

    def _failed(self, call: str, answer: Answer) -> None:
        self._history.failures.append(Failure(self._name, call, answer.text(), now_ns()))

    def end(self) -> History:
        """Wait until the current ticket is released, close the client, and return the history."""
        self._ending.set()
        self._thread.join(2 * END_SECONDS)
        if self._thread.is_alive():
            raise StepFailed(f"{self._name} did not stop")
        if self._broken is not None:
            raise self._broken
        self._adapter.ask("close", {"client": CLIENT})
        return self._history

    def close(self) -> None:
        """Stop the thread at the end of the test case, but leave the adapter running."""
        self._ending.set()
        self._thread.join(END_SECONDS)


class LoadVerbs:
    """Implements the `load …` commands, and tracks background clients and their histories."""

    def __init__(
        self,
        context: Context,
        clusters: ClusterVerbs,
        members: Callable[[], dict[str, tuple[Adapter, str]]],
    ) -> None:
        """`members` is a callback that returns a mapping from client name to adapter and API."""
        self._context = context
        self._clusters = clusters
        self._members = members
        self._loads: dict[str, list[Load]] = {}
        self._histories: dict[str, History] = {}

    def do(self, arguments: Arguments) -> dict[str, Any]:
        """Execute one step of a test script, and return its result fields."""
        word = arguments.word(0, "what to do")
        method = getattr(self, f"_do_{word}", None)
        if method is None:
            raise StepFailed(f"load has no verb {word}")
        result: dict[str, Any] = method(arguments) or {}
        arguments.finish()
        return result

    def _url(self, arguments: Arguments) -> str:
        return arguments.text("url", self._context.variables.get("url"))

    def _do_start(self, arguments: Arguments) -> None:
        """Start Python clients: `load start as=l clients=4 workers=8 keys=8 hold_ms=10`."""
        name, url = arguments.text("as", "l"), self._url(arguments)
        path = self._context.directory / f"{name}.history"
        options = {key: int(value) for key, value in arguments.rest().items() if key != "as"}
        load = ProcessLoad(url, path, options)
        self._context.closers.append(load.close)
        self._loads[name] = [load]
        self._context.running_loads.add(name)

    def _do_members(self, arguments: Arguments) -> None:
        """Make all clients under test acquire and release tickets until the `load stop` step.

        Other steps can't use these clients in the meantime.
        """
        name, url = arguments.text("as", "m"), self._url(arguments)
        options = {
            "keys": 4,
            "limit": 1,
            "lease_ms": 10_000,
            "hold_ms": 20,
            "wait_ms": 15_000,
            "reply_ms": 10_000,
        }
        options = {key: arguments.integer(key, value) for key, value in options.items()}
        loads: list[Load] = []
        for who, (adapter, api) in self._members().items():
            fields: dict[str, Value] = {"as": CLIENT, "api": api, "secret": SECRET}
            fields |= {"url": url.encode(), "connect_for_ms": OPEN_MS, "release_on_close": 1}
            fields["reply_timeout_ms"] = options["reply_ms"]
            opened = adapter.ask("open", fields, 2 * END_SECONDS)
            if opened.status != "ok":
                raise StepFailed(f"{who} can't open: {opened.text()}")
            load = MemberLoad(who, adapter, options, f"{name}.{who}")
            self._context.closers.append(load.close)
            loads.append(load)
        self._loads[name] = loads
        self._context.running_loads.add(name)

    def _do_goes_on(self, arguments: Arguments) -> None:
        """Wait until a load has held more tickets: `load goes_on l tickets=40`."""
        name = arguments.word(1, "the name of a load")
        load = next(iter(self._loads.get(name, [])), None)
        if not isinstance(load, ProcessLoad):
            raise StepFailed(f"no running load called {name} was begun with `load start`")
        load.wait_for(arguments.integer("tickets", 1), self._context.seconds_left())

    def _do_stop(self, arguments: Arguments) -> dict[str, Any]:
        """Stop background clients and check their combined history: `load stop l m`.

        The step fails if a correct server couldn't have produced that history. The result fields
        are `tickets` (the number of tickets), `most` (the most holders of one key at once) and
        `failed` (the number of failed calls).
        """
        names = arguments.words[1:] or ["l"]
        history = History()
        for name in names:
            for load in self._loads.pop(name, []):
                history.add(load.end())
        self._context.running_loads.difference_update(names)
        self._histories[names[0]] = history
        if found := faults(history):
            raise StepFailed(f"{len(found)} faults: {summary(found)}")
        texts = [f"{f.who} {f.call}: {f.text}" for f in history.failures]
        return {
            "tickets": len(history.holdings),
            "released": sum(one.was_released for one in history.holdings),
            "most": most_holders(history.holdings),
            "failed": len(history.failures),
            "text": summary(texts).encode(),
        }

    def _do_failover(self, arguments: Arguments) -> dict[str, Any]:
        """Return failover time statistics: `load failover l of=k`.

        Failover time is measured from the fault until the new leader grants its first ticket.
        """
        name = arguments.word(1, "the name of a load")
        cluster = self._clusters.clusters[arguments.text("of", "k")]
        times = first_grants_ms(self._histories[name].holdings, cluster.marks)
        found = [ms for ms in times if ms is not None]
        if len(found) < len(times) or not found:
            raise StepFailed(
                f"no ticket was granted after {len(times) - len(found)} of {len(times)} faults"
            )
        return {
            "count": len(found),
            "p50_ms": round(percentile(found, 50)),
            "p95_ms": round(percentile(found, 95)),
            "max_ms": round(max(found)),
        }
