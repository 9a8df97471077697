"""Benchmark the servers and clients against Redis, Valkey, etcd, ZooKeeper and PostgreSQL.

In single-server benchmarks, the server and the load generator each get one core. In cluster
benchmarks, the nodes and the load generator share all cores. Results are printed and saved to
bench/results. Without options, the run measures every row of bench/README.md that --publish writes.
"""

import argparse
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from pathlib import Path
from subprocess import CalledProcessError

from measure import (
    against,
    clients,
    clusters,
    failures,
    host,
    load,
    other_servers,
    page,
    postgresql,
    redis_servers,
    release_build,
    servers,
    silent_leader,
    table,
    zookeeper,
)
from measure.faults import FAULTS
from measure.figure import Figure, Plan, Result
from measure.figures import FIGURES
from measure.servers import BenchError
from ticketing_server.testing import ServerBroken

RESULTS = Path(__file__).resolve().parent / "results"
ROUNDS = 5
OTHER_USE_MAX = 0.1
FAILURES = "failures"
MISSING = {
    "compiled_table": servers.COMPILED_TABLE_MISSING,
    "ticketingd": release_build.MISSING,
    "redis": redis_servers.MISSING,
    "go": load.GO_MISSING,
    "etcd": "ETCD IS MISSING: it is built with Go.",
    "zookeeper": zookeeper.MISSING,
    "postgresql": postgresql.MISSING,
}
VERSIONS: dict[str, Callable[[], str]] = {
    "compiled_table": servers.compiled_table_version,
    "ticketingd": release_build.version,
    "redis": redis_servers.versions,
    "go": load.go_version,
    "etcd": lambda: load.go_version() and clusters.etcd_version(load.build_etcd()),
    "zookeeper": zookeeper.version,
    "postgresql": postgresql.version,
}


def read_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"Figures: {figure_names()}.")
    add_plan_options(parser)
    add_row_options(parser)
    add_result_options(parser)
    arguments = parser.parse_args()
    if arguments.rounds is None:
        arguments.rounds = failures.ROUNDS if arguments.only == [FAILURES] else ROUNDS
    check_values(parser, arguments)
    check_combinations(parser, arguments)
    return arguments


def figure_names() -> str:
    return ", ".join([*(figure.name for figure in FIGURES), FAILURES])


def add_plan_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--python",
        default=sys.executable,
        help="the Python that runs the server; it needs ticketing-server[fast] (default: this one)",
    )
    parser.add_argument(
        "--rounds",
        type=int,
        help=f"rounds of each figure ({ROUNDS}, or {failures.ROUNDS} for {FAILURES})",
    )
    parser.add_argument("--seconds", type=float, default=1.0, help="the basic length of a run (1)")
    parser.add_argument(
        "--disk",
        type=Path,
        default=Path(tempfile.gettempdir()),
        help="the folder in which all durable servers store their data (%(default)s)",
    )


def add_row_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--only",
        nargs="+",
        metavar="FIGURE",
        help="measure these figures only; a * stands for any text;"
        f" {FAILURES} needs root, and runs only if it is named",
    )
    parser.add_argument(
        "--systems",
        nargs="+",
        choices=failures.SYSTEMS,
        help=f"with --only {FAILURES}, try only these systems",
    )
    parser.add_argument(
        "--faults", nargs="+", choices=FAULTS, help=f"with --only {FAILURES}, try only these faults"
    )
    languages = list(dict.fromkeys(program.language for program in clients.PROGRAMS))
    parser.add_argument(
        "--clients",
        nargs="*",
        choices=languages,
        metavar="LANGUAGE",
        help=f"measure only the clients of these languages, or of all ({', '.join(languages)})",
    )
    parser.add_argument(
        "--silent-leader",
        nargs="*",
        choices=languages,
        metavar="LANGUAGE",
        help="instead, measure how these clients, or all, treat a dead or slow leader (needs root)",
    )
    parser.add_argument(
        "--against",
        type=Path,
        metavar="FOLDER",
        help="compare the servers, or with --clients each client, with the checkout in FOLDER",
    )


def add_result_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--publish",
        type=Path,
        nargs="+",
        metavar="JSON",
        help="instead, write a saved run into bench/README.md, the README and its chart;"
        " the rows of further files replace those of the first; a run of some tables replaces"
        " only those",
    )
    parser.add_argument(
        "--check-gates",
        action="store_true",
        help="exit with 1 if a goal is missed or a row is missing",
    )


def check_values(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
    unknown = [it for it in arguments.only or () if it != FAILURES and not figures_named([it])]
    if unknown:
        parser.error(f"unknown figure {', '.join(sorted(unknown))}; choose from: {figure_names()}")
    if arguments.rounds < 1 or arguments.seconds <= 0:
        parser.error("--rounds and --seconds must be greater than 0")
    if not arguments.disk.is_dir():
        parser.error(f"--disk {arguments.disk} is not a folder")
    if arguments.against is not None and not (arguments.against / "clients").is_dir():
        parser.error(f"--against {arguments.against} is not a checkout: it has no folder clients")


def check_combinations(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
    is_failures = FAILURES in (arguments.only or ())
    if is_failures and len(arguments.only) > 1:
        parser.error(f"--only {FAILURES} can't be combined with other figures")
    if (arguments.systems or arguments.faults) and not is_failures:
        parser.error(f"--systems and --faults need --only {FAILURES}")
    others = (arguments.clients, arguments.against, arguments.only)
    if arguments.silent_leader is not None and others != (None, None, None):
        parser.error("--silent-leader can't be combined with --clients, --against or --only")
    if arguments.only and (arguments.against is not None or arguments.clients is not None):
        parser.error("--only can't be combined with --against or --clients")
    if arguments.publish and (arguments.silent_leader, *others) != (None,) * 4:
        parser.error("--publish measures nothing, so it can't be combined with a choice of rows")


def figures_named(patterns: list[str]) -> list[Figure]:
    return [row for row in FIGURES if any(fnmatchcase(row.name, each) for each in patterns)]


def plan_of(arguments: argparse.Namespace) -> Plan:
    return Plan(arguments.python, arguments.rounds, arguments.seconds, arguments.disk)


def measure(figure: Figure, plan: Plan) -> Result:
    """Run all rounds of a benchmark, reporting progress on stderr after each one."""
    result = Result(figure)
    for number, each in enumerate(figure.measure(plan), 1):
        result.rounds.append(each)
        values = ", ".join(f"{name} {figure.value(each[name]):,.2f}" for name in sorted(each))
        progress = f"{figure.name} {number}: {values} {figure.unit}"
        print(progress, file=sys.stderr, flush=True)
    return result


def timestamp() -> str:
    return datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ")


def write(where: dict[str, str], results: list[Result]) -> None:
    RESULTS.mkdir(exist_ok=True)
    stamp = timestamp()
    as_json = json.dumps(table.as_json(where, results), indent=1, ensure_ascii=False)
    (RESULTS / f"{stamp}.json").write_text(as_json + "\n", encoding="utf-8")
    as_table = table.markdown(where, results)
    (RESULTS / f"{stamp}.md").write_text(as_table, encoding="utf-8")
    print(f"{as_table}\nSaved as {RESULTS / stamp}.json")


def main() -> int:
    arguments = read_arguments()
    if arguments.publish:
        page.publish(arguments.publish)
        return 0
    if len(os.sched_getaffinity(0)) < 2:
        raise BenchError("the bench needs two cores: one for the server, one for the generator")
    if arguments.only == [FAILURES]:
        faults = list(dict.fromkeys(arguments.faults or FAULTS))
        systems = list(dict.fromkeys(arguments.systems or failures.SYSTEMS))
        logs = RESULTS / f"{timestamp()}-{FAILURES}"
        worse = failures.run(plan_of(arguments), faults, systems, logs)
        return 1 if worse and arguments.check_gates else 0
    load.build()
    if arguments.silent_leader is not None:
        for line in silent_leader.run(plan_of(arguments), arguments.silent_leader):
            print(line, flush=True)
        return 0
    if arguments.against is not None:
        plan, checkout = plan_of(arguments), arguments.against.resolve()
        if arguments.clients is None:
            lines = other_servers.compare(plan, checkout)
        else:
            lines = against.compare(plan, arguments.clients, checkout)
        for line in lines:
            print(line, flush=True)
        return 0
    return measure_all(chosen_figures(arguments), arguments)


def chosen_figures(arguments: argparse.Namespace) -> list[Figure]:
    if arguments.clients is not None:
        return clients.figures(arguments.clients)
    if arguments.only:
        return figures_named(arguments.only)
    return [figure for figure in FIGURES if figure.table in table.PAGE]


def prepare(figures: list[Figure], disk: Path) -> None:
    """Build and check everything first, so that no build disturbs a measurement."""
    if any("go" in figure.needs for figure in figures):
        load.build_cluster_program()
    if any(figure.on_disk for figure in figures):
        host.check_disk(disk)
    for figure in figures:
        figure.prepare()


def describe_setup(
    figures: list[Figure], arguments: argparse.Namespace, versions: dict[str, str]
) -> dict[str, str]:
    where = host.describe(arguments.python, arguments.disk)
    where |= {name: version or "missing" for name, version in versions.items()}
    plan = plan_of(arguments)
    if any(figure.table == "server" for figure in figures):
        ceiling = load.ceiling(plan.seconds)
        where["generator"] = f"{ceiling / 1e6:.1f} M requests/s against a server that only answers"
    where["rounds"] = f"{plan.rounds} of {plan.seconds:g} s"
    return where


def measure_each(figures: list[Figure], plan: Plan) -> tuple[list[Result], list[str]]:
    """Return the results, and a message for each row that failed."""
    results, errors = [], []
    for figure in figures:
        try:
            results.append(measure(figure, plan))
        except (BenchError, ServerBroken, TimeoutError, CalledProcessError) as error:
            errors.append(f"{figure.name} WAS LEFT OUT: {error}")
            print(errors[-1], file=sys.stderr, flush=True)
    return results, errors


def measure_all(figures: list[Figure], arguments: argparse.Namespace) -> int:
    """Measure, print and save these rows. If one row fails, the others are still measured."""
    began = time.monotonic()
    needed = {name for figure in figures for name in (*figure.needs, *figure.optional)}
    versions = {name: VERSIONS[name]() for name in sorted(needed)}
    missing = frozenset(name for name, version in versions.items() if not version)
    notice = "\n\n".join(MISSING[name] for name in sorted(missing))
    if notice:
        print(f"\n{notice}\n", file=sys.stderr)
    figures = [figure for figure in figures if not missing.intersection(figure.needs)]
    prepare(figures, arguments.disk)
    if (used := host.other_use()) > OTHER_USE_MAX:
        print(f"OTHER PROGRAMS USE {used:.0%} OF THE CORES: expect noise.", file=sys.stderr)
    where = describe_setup(figures, arguments, versions)
    results, errors = measure_each(figures, replace(plan_of(arguments), missing=missing))
    where["other_use_of_the_cores"] = f"{used:.0%} before, {host.other_use():.0%} after"
    where["duration"] = f"{time.monotonic() - began:.0f} s"
    write(where, results)
    if notice or errors:
        print("", notice, *errors, sep="\n", file=sys.stderr)
    is_short = missing or any(result.met is False for result in results)
    return 1 if errors or (arguments.check_gates and is_short) else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (BenchError, ServerBroken) as error:
        sys.exit(f"bench: {error}")
