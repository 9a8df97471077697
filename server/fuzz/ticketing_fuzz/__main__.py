"""Runs fuzz targets for a set time, or replays a single input.

A failing input is saved in `server/fuzz/found`, and the command to replay it is printed. Once you
have fixed the bug, move the input to `server/fuzz/regressions/TARGET`. The unit tests run all
inputs in `regressions`.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from hashlib import sha256
from itertools import chain
from pathlib import Path

from ticketing_fuzz.targets import TARGETS, Target

FOLDER = Path(__file__).resolve().parents[1]
CORPUS = FOLDER / "corpus"
"""Holds the inputs that increased coverage. The next run starts from these."""
FOUND = FOLDER / "found"
REGRESSIONS = FOLDER / "regressions"
SECONDS = 60
INPUT_SECONDS_MAX = 30
"""An input that takes longer than this counts as a hang. Most inputs take about a millisecond."""
INPUT_BYTES_MAX = 8192
MEMORY_MIB_MAX = 1024
SEED = 1 if "CI" in os.environ else 0
"""The fuzzer's seed, or 0 for a random one. CI always uses the same seed, so that new failures can
be attributed to code changes."""
_START_SECONDS = 600
_RUNS = re.compile(r"stat::number_of_executed_units:\s+(\d+)")
_MEMORY = re.compile(r"stat::peak_rss_mb:\s+(\d+)")


def regressions(target: Target) -> Iterator[bytes]:
    """Yield a target's regression inputs, which triggered bugs that have since been fixed."""
    for path in sorted((REGRESSIONS / target.name).glob("*")):
        yield path.read_bytes()


def fuzz(target: Target, seconds: int) -> str:
    """Fuzz a target for `seconds`, and return a failure report, or "" if nothing failed."""
    corpus = CORPUS / target.name
    for folder in (corpus, FOUND):
        folder.mkdir(parents=True, exist_ok=True)
    found = FOUND / f"{target.name}-"
    before = set(FOUND.glob(f"{found.name}*"))
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="ticketing-fuzz-") as seeds:
        for data in chain(target.seeds(), regressions(target)):
            (Path(seeds) / sha256(data).hexdigest()).write_bytes(data)
        options = (
            f"-max_total_time={seconds}",
            f"-timeout={INPUT_SECONDS_MAX}",
            f"-report_slow_units={INPUT_SECONDS_MAX}",
            f"-seed={SEED}",
            f"-rss_limit_mb={MEMORY_MIB_MAX}",
            f"-max_len={INPUT_BYTES_MAX}",
            f"-artifact_prefix={found}",
            "-print_final_stats=1",
            str(corpus),
            seeds,
        )
        try:
            done = subprocess.run(
                [sys.executable, "-m", "ticketing_fuzz.one", target.name, *options],
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                errors="replace",
                timeout=seconds + _START_SECONDS,
                check=False,
            )
        except subprocess.TimeoutExpired:
            return f"did not end within {seconds + _START_SECONDS} s"
    runs, memory = (
        int(match[1]) if (match := pattern.search(done.stdout)) else 0
        for pattern in (_RUNS, _MEMORY)
    )
    took = time.monotonic() - began
    print(f"{target.name}: {runs:,} runs in {took:.0f} s, at most {memory} MiB", flush=True)
    again = [
        f"again: ./nox -s fuzz -- --only {target.name} --input {os.path.relpath(path)}"
        for path in sorted(set(FOUND.glob(f"{found.name}*")) - before)
    ]
    if done.returncode == 0 and runs and not again:
        return ""
    return "\n".join([done.stdout[-6000:], *again])


def play(target: Target, path: Path) -> int:
    """Run a single input. Exceptions are not caught, so that their traceback is shown."""
    target.run(path.read_bytes())
    print(f"{target.name} takes {path} without an exception")
    return 0


def main() -> int:
    """Run the targets selected on the command line, and return 1 if any fail."""
    parser = argparse.ArgumentParser(prog="fuzz", description=__doc__)
    names = ", ".join(TARGETS)
    parser.add_argument(
        "--only", action="append", metavar="NAME", choices=TARGETS, help=f"of: {names}"
    )
    parser.add_argument("--seconds", type=int, default=SECONDS, help="for each (%(default)s)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="at a time (%(default)s)")
    parser.add_argument("--input", type=Path, metavar="FILE", help="run only this, with --only")
    options = parser.parse_args()
    targets = [TARGETS[name] for name in options.only or TARGETS]
    if options.input is not None:
        if len(targets) != 1:
            parser.error("--input goes with one --only")
        return play(targets[0], options.input)
    with ThreadPoolExecutor(options.jobs) as threads:
        running = {threads.submit(fuzz, target, options.seconds): target for target in targets}
        failed = 0
        for done in as_completed(running):
            if report := done.result():
                failed += 1
                target = running[done]
                print(f"\n=== {target.name} ({target.about}) FAILED\n{report}", flush=True)
    print(f"\n{len(targets) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
