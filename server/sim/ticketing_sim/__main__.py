"""Runs the simulator."""

import argparse
import sys
import time
from collections.abc import Iterator
from importlib.util import find_spec
from itertools import islice

from ticketing_sim import bugs, seeds
from ticketing_sim.runs import (
    SECONDS,
    Outcome,
    in_turn,
    missing,
    play,
    play_all,
    replay_command,
    report,
)
from ticketing_sim.variant import NATIVE_SHARES, Variant
from ticketing_sim.world import SIZES, size_of

_BUG_MODES = {
    Variant(): bugs.PYTHON,
    Variant(lockstep=True): bugs.LOCKSTEP,
    Variant(node="native"): bugs.NATIVE,
}


def main(arguments: list[str]) -> int:
    """Run the seeds selected on the command line, and return the exit code."""
    parser = argparse.ArgumentParser(prog="sim", description=__doc__)
    parser.add_argument("--seed", type=int, help="run only this seed, and show what happened")
    parser.add_argument("--trace", help="with --seed: write every event into this file")
    parser.add_argument("--first", type=int, default=0, help="with --seeds: the first seed")
    parser.add_argument("--seeds", type=int, help="run this many seeds from --first")
    parser.add_argument("--random", type=int, metavar="N", help="run N seeds drawn at random")
    parser.add_argument("--seconds", type=float, help="run random seeds for this long")
    parser.add_argument(
        "--simulated", type=float, default=SECONDS, help="simulated seconds per seed"
    )
    parser.add_argument(
        "--engine",
        choices=NATIVE_SHARES,
        default="python",
        help="which lock table the servers use (python)",
    )
    parser.add_argument(
        "--node",
        choices=NATIVE_SHARES,
        default="python",
        help="whether a server with a disk is the Python node or the Rust node (python)",
    )
    parser.add_argument(
        "--lockstep", action="store_true", help="compare each Python Raft core with a Rust core"
    )
    parser.add_argument(
        "--bad-clocks",
        action="store_true",
        help="let clocks run up to 10 %% apart, and check only what must hold even then",
    )
    parser.add_argument(
        "--in-turn",
        action="store_true",
        help="run the seeds in turn with --lockstep, --node native and --node mixed",
    )
    parser.add_argument(
        "--size",
        type=int,
        action="append",
        choices=sorted(set(SIZES)),
        help="run only the seeds with this many nodes; 0 is memory mode, and 1 a durable server",
    )
    parser.add_argument("--bugs", action="store_true", help="find the planted bugs")
    parser.add_argument("--share", default="1/1", help="with --bugs: the K-th of N shares, K/N")
    parser.add_argument("--bug", help="with --bugs: only this bug")
    chosen = parser.parse_args(arguments)
    variant = Variant(chosen.engine, chosen.node, chosen.lockstep, chosen.bad_clocks)
    if chosen.in_turn and (variant.options() or chosen.bugs or chosen.seed is not None):
        parser.error(
            "--in-turn works without --engine, --node, --lockstep, --bad-clocks, --bugs and --seed"
        )
    if chosen.bugs and variant not in _BUG_MODES:
        parser.error(
            f"--bugs works alone, with --lockstep or with --node native (got{variant.options()})"
        )
    if variant.engine != "python" and find_spec("ticketing_engine") is None:
        parser.error(f"--engine {variant.engine} needs the package in server/engine")
    if (variant.needs_rust_node or chosen.in_turn) and find_spec("ticketing_rust_node") is None:
        parser.error("these options need the Rust node; install Rust, and use ./nox -s sim")
    if chosen.bugs:
        return bugs.find_all(chosen.share, chosen.bug, _BUG_MODES[variant])
    if chosen.seed is not None:
        return _one(chosen.seed, chosen.simulated, chosen.trace, variant)
    chosen_seeds = seeds.by_default()
    if chosen.seconds is not None:
        chosen_seeds = seeds.until(time.monotonic() + chosen.seconds, seeds.of_chance())
    elif chosen.random is not None:
        chosen_seeds = islice(seeds.of_chance(), chosen.random)
    elif chosen.seeds is not None:
        chosen_seeds = iter(range(chosen.first, chosen.first + chosen.seeds))
    if chosen.size:
        chosen_seeds = (seed for seed in chosen_seeds if size_of(seed) in chosen.size)
    is_default = chosen.seconds is chosen.random is chosen.seeds is chosen.size is None
    if is_default and variant.node != "python":
        # Memory mode has no Rust node, so its events would prove nothing.
        chosen_seeds = filter(size_of, chosen_seeds)
    runs = in_turn(chosen_seeds) if chosen.in_turn else ((it, variant) for it in chosen_seeds)
    return _several(runs, chosen.simulated, must_be_rare=is_default)


def _one(seed: int, simulated: float, path: str | None, variant: Variant) -> int:
    if path is None:
        outcome = play(seed, simulated, None, variant)
    else:
        with open(path, "w", encoding="utf-8") as trace:
            outcome = play(seed, simulated, trace, variant)
    report([outcome])
    print(f"trace {outcome.digest:08x}")
    if outcome.failure:
        print(f"seed {seed}: {outcome.failure}")
    return bool(outcome.failure)


def _several(runs: Iterator[tuple[int, Variant]], simulated: float, *, must_be_rare: bool) -> int:
    outcomes: list[Outcome] = []
    failed = 0
    for outcome in play_all(runs, simulated):
        outcomes.append(outcome)
        if outcome.failure:
            failed += 1
            print(f"seed {outcome.seed}: {outcome.failure}")
            again = replay_command(outcome.seed, simulated, outcome.variant)
            print(f"  again: {again}", flush=True)
            print(f"  once it is fixed, add {outcome.seed} to KEPT in {seeds.__file__}")
    report(outcomes)
    variants = {outcome.variant for outcome in outcomes if must_be_rare}
    absent = sorted({name for variant in variants for name in missing(outcomes, variant)})
    if absent:
        print(f"never happened: {', '.join(absent)}")
    return bool(failed or absent)


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
