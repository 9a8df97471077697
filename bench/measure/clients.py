"""Benchmarks each Ticketing client against a popular Redis client for its language.

`bench/clients/README.md` describes the benchmark programs. The servers run on one CPU core, and the
programs use the remaining cores.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from functools import cache, partial
from operator import itemgetter
from pathlib import Path

from ticketing_spec.own_tools import put_on_path

from measure import redis_servers, servers
from measure.figure import BEST, OURS, Figure, Plan, Round, p50_ms
from measure.servers import Running

ROOT = Path(__file__).resolve().parents[2]
#: A measurement lasts this share of the plan's seconds.
LENGTH = 0.4
#: A lone caller computes for this long before each call, as a real program does.
WORK_S = 0.005
BUILD_SECONDS = 600


@dataclass(frozen=True, slots=True)
class Program:
    """The benchmark program for one client. Its commands run in the repository root."""

    language: str
    title: str
    needs: tuple[str, ...]
    """The tools required to build and run this program."""
    command: tuple[str, ...]
    builds: tuple[tuple[str, ...], ...] = ()
    callers: tuple[int, ...] = (1, 64)
    variant: str = ""
    goal: float | None = 1.3
    """The least ratio to the peer with many callers."""

    @property
    def name(self) -> str:
        """The start of the names of this program's figures."""
        return "-".join(filter(None, ("client", self.language, self.variant)))

    def title_with(self, callers: int) -> str:
        """Return the title of the row for this many callers."""
        return f"{self.title}, {callers} caller{'s' * (callers > 1)}"


_PYTHON = (sys.executable, "bench/clients/python/main.py")
_PACKAGES = "bench/clients/python/build"
_PIP = (
    *(sys.executable, "-m", "pip", "install", "--quiet", "--upgrade", f"--target={_PACKAGES}"),
    "--requirement=bench/clients/python/requirements.txt",
)
_GEMS = Path("/usr/share/rubygems-integration/all/gems")
_REDIS_RB = tuple(f"-I{folder}" for folder in _GEMS.glob("redis-[0-9]*/lib"))
PROGRAMS = (
    Program("python", "Python, asyncio", (), (*_PYTHON, "asyncio"), (_PIP,)),
    Program(
        "python",
        "Python, blocking",
        (),
        (*_PYTHON, "blocking"),
        (_PIP,),
        callers=(1,),
        variant="blocking",
    ),
    Program(
        "go",
        "Go",
        ("go",),
        ("bench/clients/go/build/bench",),
        (("go", "build", "-C", "bench/clients/go", "-o", "build/bench", "."),),
    ),
    Program(
        "javascript",
        "JavaScript",
        ("node", "npm"),
        ("node", "bench/clients/javascript/bench.mjs"),
        (
            ("npm", "install", "--prefix", "clients/js", "--no-save", "--no-audit", "--no-fund"),
            ("npm", "run", "--prefix", "clients/js", "build"),
            ("npm", "install", "--prefix", "bench/clients/javascript", "--no-audit", "--no-fund"),
        ),
    ),
    Program(
        "rust",
        "Rust",
        ("cargo",),
        ("bench/clients/rust/target/release/ticketing-bench",),
        (("cargo", "build", "--release", "--manifest-path", "bench/clients/rust/Cargo.toml"),),
    ),
    Program(
        "java",
        "Java",
        ("java", "javac", "mvn"),
        (
            "java",
            "-cp",
            "bench/clients/java/target/classes:bench/clients/java/target/dependency/*",
            "Bench",
        ),
        (("bench/clients/java/build.sh",),),
    ),
    Program(
        "csharp",
        "C#",
        ("dotnet",),
        ("dotnet", "clients/csharp/build/Ticketing.Bench/Release/Ticketing.Bench.dll"),
        (
            (
                *("env", "DOTNET_CLI_TELEMETRY_OPTOUT=1"),
                # These settings prevent .NET from leaving build servers running after the build.
                *("MSBUILDDISABLENODEREUSE=1", "UseSharedCompilation=false"),
                *("dotnet", "build", "bench/clients/csharp", "-c", "Release", "-v", "quiet"),
            ),
        ),
    ),
    # It has no goal, because the peer has a parser in C.
    Program("ruby", "Ruby", ("ruby",), ("ruby", "bench/clients/ruby/main.rb"), goal=None),
    # Debian's redis-rb is plain Ruby, but its hiredis driver is compiled for Debian's own Ruby.
    Program(
        "ruby",
        "Ruby 4 with YJIT",
        ("ruby4",),
        ("ruby4", "--yjit", *_REDIS_RB, "bench/clients/ruby/main.rb"),
        variant="yjit",
        goal=None,
    ),
    Program(
        "c",
        "C",
        ("cmake", "pkg-config"),
        ("bench/clients/c/build/bench",),
        (
            ("cmake", "-S", "bench/clients/c", "-B", "bench/clients/c/build"),
            ("cmake", "--build", "bench/clients/c/build", "--parallel", "2"),
        ),
    ),
)


def build(program: Program, root: Path) -> str:
    """Build a benchmark program. Return "" on success, or the reason for the failure."""
    put_on_path()
    missing = [name for name in program.needs if shutil.which(name) is None]
    if missing:
        return f"{', '.join(missing)} not found"
    return _run_builds(program.builds, root)


@cache
def _run_builds(builds: tuple[tuple[str, ...], ...], root: Path) -> str:
    for command in builds:
        done = subprocess.run(
            command, cwd=root, capture_output=True, text=True, timeout=BUILD_SECONDS
        )
        if done.returncode:
            said = (done.stdout + done.stderr).strip()[-1000:]
            return f"{' '.join(command)} failed in {root}:\n{said}"
    return ""


def rounds_of(lines: Iterable[str], work_s: float = 0) -> list[Round]:
    """Parse a program's output, and subtract the caller's work. Our line begins each round."""
    rounds: list[Round] = []
    for line in lines:
        side, *numbers = line.split()
        per_s, *times_us = map(float, numbers)
        cpu_us, p50_us, p99_us = (time_us - 2e6 * work_s for time_us in times_us)
        if side == OURS:
            rounds.append({})
        latency = {"p50_us": p50_us, "p99_us": p99_us}
        rounds[-1][side] = {"pairs_per_s": per_s, "cpu_us": cpu_us, "latency": latency}
    return rounds


def run(
    program: Program,
    root: Path,
    ours: Running,
    peer: Running,
    callers: int,
    plan: Plan,
    work_s: float = 0,
) -> list[Round]:
    """Run a benchmark program with the client from the checkout `root`."""
    words = [*program.command, f"ticketing://127.0.0.1:{ours.port}", str(peer.port)]
    words += [
        str(plan.rounds),
        f"{plan.seconds * LENGTH:f}",
        str(callers),
        peer.unlock,
        f"{work_s:f}",
    ]
    cpus = os.sched_getaffinity(0) - {servers.SERVER_CPU}
    imports = os.pathsep.join(str(root / each) for each in ("clients/python/src", _PACKAGES))
    done = subprocess.run(
        words,
        cwd=root,
        env={**os.environ, "PYTHONPATH": imports},
        stdout=subprocess.PIPE,
        text=True,
        # A runtime starts its threads at once, and they must inherit the cores.
        preexec_fn=partial(os.sched_setaffinity, 0, cpus),
    )
    if done.returncode or not done.stdout:
        raise servers.BenchError(f"{' '.join(words)} ended with {done.returncode}")
    return rounds_of(done.stdout.splitlines(), work_s)


def _measure(program: Program, callers: int, plan: Plan) -> Iterator[Round]:
    if reason := build(program, ROOT):
        raise servers.BenchError(reason)
    kind = redis_servers.faster(in_flight=callers)
    with redis_servers.running(kind) as peer, servers.ticketingd() as ours:
        for each in run(program, ROOT, ours, peer, callers, plan, WORK_S * (callers == 1)):
            yield {s if s == OURS else f"{s} on {kind.name}": found for s, found in each.items()}


def _figure(program: Program, callers: int) -> Figure:
    """Return the row of a program with this many callers."""
    is_alone = callers == 1
    return Figure(
        f"{program.name}-{callers}",
        program.title_with(callers),
        BEST,
        p50_ms if is_alone else itemgetter("pairs_per_s"),
        "ms" if is_alone else "pairs/s",
        None if is_alone else program.goal,
        at_least=not is_alone,
        measure=partial(_measure, program, callers),
        needs=("ticketingd", "redis"),
        table="lone-clients" if is_alone else "clients",
        prepare=partial(build, program, ROOT),
    )


def figures(languages: Collection[str] = ()) -> list[Figure]:
    """Return the rows of these languages, or of all."""
    chosen = [each for each in PROGRAMS if not languages or each.language in languages]
    return [_figure(program, callers) for program in chosen for callers in program.callers]
