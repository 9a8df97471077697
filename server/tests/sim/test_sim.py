"""Tests the simulator's checks, its determinism and its bug injection patches."""

import os
import subprocess
import sys
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest
from ticketing_sim import seeds
from ticketing_sim.__main__ import main
from ticketing_sim.beliefs import Belief, Beliefs
from ticketing_sim.bugs import Bug, load_bugs
from ticketing_sim.disk import Crashed
from ticketing_sim.process import Process
from ticketing_sim.runs import (
    NOT_IN_RUST,
    ONLY_IN_RUST,
    RARE,
    Outcome,
    in_turn,
    missing,
    play,
    replay_command,
)
from ticketing_sim.rust_seeding import patched_files
from ticketing_sim.schedule import MS, SECOND, Broken, Clock, Schedule
from ticketing_sim.seeding import Patch, Stale, check
from ticketing_sim.variant import KINDS, Variant
from ticketing_sim.world import SIZES, World, size_of

from tests.patience import WAIT_S as PATIENCE_S

SIM = Path(__file__).parents[2] / "sim"
SIMULATED_S = 8.0
BAD_CLOCKS = Variant(bad_clocks=True)


def digest(seed: int, hash_seed: str) -> str:
    done = subprocess.run(
        [sys.executable, "-m", "ticketing_sim", "--seed", str(seed), "--simulated", "8"],
        env={**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(SIM)},
        capture_output=True,
        text=True,
        timeout=2 * PATIENCE_S,
        check=False,
    )
    (line,) = [line for line in done.stdout.splitlines() if line.startswith("trace ")]
    return line


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 2, 3, 59])
def test_same_seed_gives_same_trace_whatever_the_order_of_sets(seed: int) -> None:
    one, other = digest(seed, "1"), digest(seed, "2")
    assert one == other
    assert one != digest(seed + len(SIZES), "1")


@pytest.mark.parametrize("seed", range(1_000, 1_000 + len(SIZES)))
def test_every_kind_of_world_keeps_the_invariants(seed: int) -> None:
    outcome = play(seed, SIMULATED_S)
    assert not outcome.failure, f"{outcome.failure}\n{replay_command(seed, SIMULATED_S)}"
    assert outcome.commands
    assert outcome.counters["granted"]


def test_bad_clocks_break_leases_but_neither_the_logs_nor_the_tokens() -> None:
    outcome = play(2, SIMULATED_S, variant=BAD_CLOCKS)
    assert not outcome.failure
    assert outcome.counters["lease failed with bad clocks"]
    assert replay_command(2, 60.0, BAD_CLOCKS).endswith(" --bad-clocks")


def test_bad_clocks_excuse_no_falling_token() -> None:
    world = World(58, SIMULATED_S, variant=BAD_CLOCKS)
    world.table_checks().highest = 2**63
    with pytest.raises(Broken, match=r"token \d+ is given after"):
        world.run()


def test_bad_clocks_excuse_no_differing_log() -> None:
    other, world = (World(seed, SIMULATED_S, variant=BAD_CLOCKS) for seed in (2, 58))
    other.schedule.run(2 * SECOND)
    world.cluster.ledger.entries.update(other.cluster.ledger.entries)
    with pytest.raises(Broken, match="state machine safety"):
        world.run()


def test_failing_seed_says_why(monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(self: World) -> None:
        raise Broken("for the test")

    monkeypatch.setattr(World, "run", broken)
    outcome: Outcome = play(1)
    assert outcome.failure == "Broken: for the test"
    assert replay_command(1, 60.0) == "./nox -s sim -- --seed 1"
    assert replay_command(1, 8.0) == "./nox -s sim -- --seed 1 --simulated 8"


def test_the_default_has_seeds_that_failed_once_and_others_after_each_change() -> None:
    chosen = list(seeds.by_default())
    assert chosen == list(seeds.by_default())
    assert set(seeds.KEPT) < set(chosen)
    assert len(set(chosen)) == seeds.FIXED + len(seeds.KEPT) + seeds.DRAWN


@pytest.mark.parametrize("name", ["node/src/raft/core.rs", "table/src/table.rs"])
def test_a_change_to_the_rust_code_alone_gets_new_seeds(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = next(seeds.of_source())
    changed, read = seeds.ENGINE / name, Path.read_bytes
    monkeypatch.setattr(Path, "read_bytes", lambda path: b"" if path == changed else read(path))
    assert next(seeds.of_source()) != before


def test_in_turn_each_kind_of_node_meets_each_size_and_each_kept_seed() -> None:
    runs = list(in_turn(range(24)))
    assert [seed for seed, _ in runs] == list(range(24))
    met = {(size_of(seed), kind) for seed, kind in runs}
    assert met > {(size, kind) for size in (1, 3, 5) for kind in KINDS}
    assert tuple(kind for _, kind in in_turn(seeds.KEPT[:1])) == KINDS


def test_random_seeds_are_others_each_time(capsys: pytest.CaptureFixture[str]) -> None:
    assert next(seeds.of_chance()) != next(seeds.of_chance())
    assert main(["--random", "2", "--simulated", "0.2"]) == 0
    assert capsys.readouterr().out.startswith("2 seeds, ")


def test_no_bug_is_stale() -> None:
    bugs = load_bugs()
    assert len(bugs) >= 30
    for bug in bugs:
        check(bug.patches)


def test_every_bug_of_the_node_has_a_rust_patch_that_applies_or_a_reason() -> None:
    for bug in load_bugs():
        assert (bug.rust is not None) + bool(bug.not_in_rust) == bug.is_in_node, bug.id
        if bug.rust is not None:
            texts = patched_files(bug.rust.patches)
            assert all(text != path.read_text("utf-8") for path, text in texts.items()), bug.id


@pytest.mark.parametrize(
    ("file", "text"), [("lib.rs", "no such text"), ("lib.rs", "pub mod"), ("none.rs", "pub")]
)
def test_a_rust_patch_must_apply_exactly_once(file, text) -> None:
    with pytest.raises(Stale, match=file):
        patched_files([Patch(file, text, "")])


def test_rust_nodes_must_cause_the_rare_events_but_those_of_version_3() -> None:
    events = Counter({*RARE, *ONLY_IN_RUST} - {*NOT_IN_RUST, "torn tail", "entry read for a peer"})
    outcomes = [Outcome(1, "", counters=events)]
    assert missing(outcomes) == ["torn tail", *NOT_IN_RUST]
    for node in ("native", "mixed"):
        assert missing(outcomes, Variant(node=node)) == ["torn tail", "entry read for a peer"]


def test_a_crash_finds_no_bug_unless_it_is_known_to_crash() -> None:
    bug = Bug("x", "about", 1, 0, ())
    assert bug.is_found(Outcome(1, "Broken: two hold it"))
    assert not bug.is_found(Outcome(1, ""))
    assert not bug.is_found(Outcome(1, "KeyError: 'Broken: '"))
    assert replace(bug, breaks="begins after").is_found(Outcome(1, "ValueError: it begins after"))
    assert not replace(bug, breaks="begins after").is_found(Outcome(1, "KeyError: 5"))


def test_two_clients_that_both_believe_they_hold_a_key_are_detected() -> None:
    beliefs = Beliefs()
    holds = [True]
    beliefs.begin(Belief("a", 1, (b"x", b"y"), lambda: holds[0]), is_adopted=False)
    beliefs.begin(Belief("b", 2, (b"z",), lambda: True), is_adopted=False)
    with pytest.raises(Broken, match="believes to hold"):
        beliefs.begin(Belief("c", 3, (b"y",), lambda: True), is_adopted=False)
    holds[0] = False
    beliefs.begin(Belief("c", 3, (b"y",), lambda: True), is_adopted=False)
    with pytest.raises(Broken, match="after 1"):
        beliefs.begin(Belief("d", 1, (b"x",), lambda: True), is_adopted=False)


def test_more_believed_holders_than_the_smallest_limit_are_detected() -> None:
    beliefs = Beliefs()
    beliefs.begin(Belief("a", 5, (b"x",), lambda: True, 3), is_adopted=False)
    beliefs.begin(Belief("b", 4, (b"x",), lambda: True, 2), is_adopted=False)
    with pytest.raises(Broken, match="believes to hold"):
        beliefs.begin(Belief("c", 6, (b"x",), lambda: True, 3), is_adopted=False)
    beliefs.begin(Belief("writer", 8, (b"y",), lambda: False), is_adopted=False)
    with pytest.raises(Broken, match="after 8"):
        beliefs.begin(Belief("reader", 7, (b"y",), lambda: True, 2), is_adopted=False)


@pytest.mark.parametrize("seed", range(20))
def test_a_write_that_was_held_up_comes_before_what_arrived_meanwhile(seed: int) -> None:
    """A resumed process completes its pending write before it handles newer input.

    The order is the same if the process is suspended again while it is catching up.
    """
    schedule = Schedule()
    process = Process("p", schedule, Clock(schedule, Random(seed)), Random(seed))
    done: list[str] = []

    def decide_and_be_suspended() -> None:
        process.suspend()
        process.do_next(done.append, "write")

    process.suspend()
    process.do(decide_and_be_suspended)
    for number in range(9):
        process.do(done.append, f"read {number}")
    process.resume()
    process.do(done.append, "last")
    process.resume()
    schedule.run(SECOND)
    assert done == ["write", *(f"read {number}" for number in range(9)), "last"]


def test_a_dead_process_runs_no_call_that_was_scheduled_after_its_death() -> None:
    schedule = Schedule()
    process = Process("p", schedule, Clock(schedule, Random(0)), Random(0))
    done: list[str] = []
    process.later(MS, "call", done.append, "alive")
    schedule.run(SECOND)
    process.die()
    process.later(MS, "call", done.append, "dead")
    schedule.run(2 * SECOND)
    assert done == ["alive"]


def test_an_unhandled_power_cut_fails_only_its_seed(monkeypatch: pytest.MonkeyPatch) -> None:
    def run(_: World) -> None:
        raise Crashed

    monkeypatch.setattr(World, "run", run)
    outcome = play(2)
    assert (outcome.seed, outcome.is_crash) == (2, True)


def test_clocks_differ_and_are_turned_back_exactly() -> None:
    schedule = Schedule()
    world = World(0, 1.0)
    clocks = [Clock(schedule, world.stream(f"test {number}")) for number in range(20)]
    schedule.run(100 * SECOND)
    for clock in clocks:
        for ahead in (1, 17, MS, 3 * SECOND + 1):
            local = clock.now_ns() + ahead
            when = clock.true_ns(local)
            assert abs(when - schedule.now_ns - ahead) <= ahead // 900 + 2
            schedule.run(when - 1)
            assert clock.now_ns() < local
            schedule.run(when)
            assert clock.now_ns() >= local


@pytest.mark.slow
@pytest.mark.needs_proc
def test_a_simulation_that_is_killed_leaves_no_process_behind() -> None:
    """Killing the simulator also terminates its worker processes.

    The test waits for their shared stdout pipe to close, which happens only when the last process
    exits.
    """
    command = [sys.executable, "-m", "ticketing_sim", "--random", "1000"]
    environment = {**os.environ, "PYTHONPATH": str(SIM)}
    running = subprocess.Popen(command, env=environment, stdout=subprocess.PIPE)
    children = Path(f"/proc/{running.pid}/task/{running.pid}/children")
    until_s = time.monotonic() + PATIENCE_S
    # Wait for a second child process, because the first is multiprocessing's resource tracker.
    while len(children.read_text().split()) < 2 and time.monotonic() < until_s:
        time.sleep(0.01)
    running.kill()
    assert running.communicate(timeout=PATIENCE_S) == (b"", None)


@pytest.mark.parametrize(
    "seed",
    [
        seed if seed in (1, 56, 66) else pytest.param(seed, marks=pytest.mark.slow)
        for seed in (*range(12), *range(56, 68))
    ],
)
def test_seeds_with_the_compiled_table(seed: int) -> None:
    pytest.importorskip("ticketing_engine", reason="the package ticketing-engine isn't installed")
    variant = Variant(engine="native" if seed % seeds.PLAIN < 10 else "mixed")
    outcome = play(seed, SIMULATED_S, variant=variant)
    assert not outcome.failure
    assert outcome.counters["start with the compiled table"]
