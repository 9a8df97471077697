"""Runs fuzz targets for a set time, or replays a single input.

A failing input is saved in `server/fuzz/found`, and the command to replay it is printed. Once you
have fixed the bug, move the input to `server/fuzz/regressions/TARGET`. Every run starts from these
inputs, and the unit tests run those of the Python targets.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from hashlib import sha256
from importlib.util import find_spec
from pathlib import Path

from ticketing_fuzz.rust import CRATES, RUST_TARGETS, RustTarget, missing_tool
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
RUST_INPUT_BYTES_MAX = 32_768
"""The faster targets also get inputs that are longer than an HTTP request may be."""
MEMORY_MIB_MAX = 1024
SEED = 1 if "CI" in os.environ else 0
"""The fuzzer's seed, or 0 for a random one. CI always uses the same seed, so that new failures can
be attributed to code changes."""
_NO_ATHERIS = "atheris is not installed; it needs Linux and Python 3.14"
_START_SECONDS = 600
_RUNS = re.compile(r"stat::number_of_executed_units:\s+(\d+)")
_MEMORY = re.compile(r"stat::peak_rss_mb:\s+(\d+)")
_SAVED = re.compile(r"Test unit written to (.+)")

ALL_TARGETS: dict[str, Target | RustTarget] = {**TARGETS, **RUST_TARGETS}
GROUPS = {"python": list(TARGETS)} | {
    crate.group: [name for name, target in RUST_TARGETS.items() if target.crate is crate]
    for crate in CRATES
}


@dataclass(frozen=True)
class Fuzzer:
    """A target that is ready to run. Its command takes libFuzzer's options."""

    command: list[str]
    seeds: list[bytes]


def regressions(target: Target | RustTarget) -> Iterator[bytes]:
    """Yield a target's regression inputs, which triggered bugs that have since been fixed."""
    for path in sorted((REGRESSIONS / target.name).glob("*")):
        yield path.read_bytes()


def prepare(target: Target | RustTarget) -> Fuzzer:
    """Collect a target's seeds, and build it if necessary."""
    if isinstance(target, RustTarget):
        command = [target.build(), f"-max_len={RUST_INPUT_BYTES_MAX}"]
    else:
        command = [sys.executable, "-m", "ticketing_fuzz.one", target.name]
        command.append(f"-max_len={INPUT_BYTES_MAX}")
    return Fuzzer(command, [*target.seeds(), *regressions(target)])


def fuzz(name: str, fuzzer: Fuzzer, seconds: int) -> str:
    """Fuzz a target for `seconds`, and return a failure report, or "" if nothing failed."""
    corpus = CORPUS / name
    for folder in (corpus, FOUND):
        folder.mkdir(parents=True, exist_ok=True)
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="ticketing-fuzz-") as seeds:
        for data in fuzzer.seeds:
            (Path(seeds) / sha256(data).hexdigest()).write_bytes(data)
        options = (
            f"-max_total_time={seconds}",
            f"-timeout={INPUT_SECONDS_MAX}",
            f"-report_slow_units={INPUT_SECONDS_MAX}",
            f"-seed={SEED}",
            f"-rss_limit_mb={MEMORY_MIB_MAX}",
            f"-artifact_prefix={FOUND / name}-",
            "-print_final_stats=1",
            str(corpus),
            seeds,
        )
        try:
            done = subprocess.run(
                [*fuzzer.command, *options],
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
    print(f"{name}: {runs:,} runs in {took:.0f} s, at most {memory} MiB", flush=True)
    again = [
        f"again: ./nox -s fuzz -- --only {name} --input {os.path.relpath(path)}"
        for path in _SAVED.findall(done.stdout)
    ]
    if done.returncode == 0 and runs and not again:
        return ""
    return "\n".join([done.stdout[-6000:], *again])


def play(target: Target | RustTarget, path: Path) -> int:
    """Run a single input. Exceptions are not caught, so that their traceback is shown."""
    if isinstance(target, RustTarget):
        return 1 if subprocess.run([target.build(), path.resolve()], check=False).returncode else 0
    target.run(path.read_bytes())
    print(f"{target.name} takes {path} without an exception")
    return 0


def fuzz_all(names: Sequence[str], seconds: int, jobs: int) -> int:
    """Fuzz the targets, print each failure, and return how many failed."""
    # Build everything first, so that no compiler takes CPU time from a fuzzer.
    fuzzers = {name: prepare(ALL_TARGETS[name]) for name in names}
    failed = 0
    with ThreadPoolExecutor(jobs) as threads:
        running = {threads.submit(fuzz, name, fuzzers[name], seconds): name for name in names}
        for done in as_completed(running):
            if report := done.result():
                failed += 1
                target = ALL_TARGETS[running[done]]
                print(f"\n=== {target.name} ({target.about}) FAILED\n{report}", flush=True)
    return failed


def main() -> int:
    """Run the targets selected on the command line. Return 1 if any fail, or if none can run."""
    parser = argparse.ArgumentParser(prog="fuzz", description=__doc__)
    parser.add_argument(
        "--only",
        action="append",
        metavar="NAME",
        choices=[*GROUPS, *ALL_TARGETS],
        help=f"a group ({', '.join(GROUPS)}) or a target ({', '.join(ALL_TARGETS)})",
    )
    parser.add_argument("--seconds", type=int, default=SECONDS, help="for each (%(default)s)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="at a time (%(default)s)")
    parser.add_argument("--input", type=Path, metavar="FILE", help="run only this, with --only")
    options = parser.parse_args()
    chosen = {name for word in options.only or GROUPS for name in GROUPS.get(word, [word])}
    if options.input is not None and len(chosen) != 1:
        parser.error("--input goes with --only and one target")
    if options.input is not None and not options.input.is_file():
        parser.error(f"--input must be a file (got {options.input})")
    if options.seconds < 1:
        parser.error(f"--seconds must be at least 1 (got {options.seconds})")
    no_atheris = "" if options.input or find_spec("atheris") else _NO_ATHERIS
    skipped: set[str] = set()
    for targets, reason in ((set(TARGETS), no_atheris), (set(RUST_TARGETS), missing_tool())):
        if reason and (left_out := chosen & targets):
            print(f"skipped {', '.join(sorted(left_out))}: {reason}", flush=True)
            skipped |= left_out
    names = [name for name in ALL_TARGETS if name in chosen - skipped]
    if not names:
        return 1
    try:
        if options.input is not None:
            return play(ALL_TARGETS[names[0]], options.input)
        failed = fuzz_all(names, options.seconds, options.jobs)
    except subprocess.CalledProcessError as error:
        print(f"the targets can't be prepared: `{' '.join(error.cmd)}` failed")
        return 1
    print(f"\n{len(names) - failed} passed, {failed} failed, {len(skipped)} skipped")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
