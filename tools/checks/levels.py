"""Says which parts each level has. Long parts come first, so that short ones fill the gaps."""

from __future__ import annotations

import shutil
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace

from ticketing_conformance.adapters.languages import load_languages
from ticketing_conformance.cluster.nodes import KINDS

from tools.checks.runner import CORES, REPORTS, SLOTS, Command, Part
from tools.checks.tasks import task_parts
from tools.environments import ROOT
from tools.native_node import FOLDER as NATIVE_NODE
from tools.released import COMMITS
from tools.toolchains import PYTHONS

TYPED = (
    "spec/src",
    "server/src",
    "clients/python/src",
    "conformance/src",
    "server/sim",
    "server/fuzz",
)
PACKAGES_WITH_PYTEST = {"server": "server", "python": "clients/python", "spec": "spec"}
PROGRAMS = "server/tests/programs"
"""The tests that treat a server as a black box. Each runs against both servers."""
CI_SUITES = ("vectors", "identity", "mixed")
OTHER_SUITES = ("behaviour", "faults", "hostile")
CI_DAEMON_CASES = (
    "behaviour/extend",
    "behaviour/lease-ends-and-hands-on",
    "behaviour/waiter-keeps-its-place",
    "behaviour/wrong-secret",
    "behaviour/mtls",
)
CI_CLUSTER_CASES = ("a-queue-over-a-kill", "held-back-waiters")
CI_MIXED_CLUSTER_CASE = "clients-find-the-leader"
"""It kills a native leader, whose Python followers must then have all tickets."""
CI_SEEDS = 8
CI_RUST_SEEDS = (
    ("--node=native", "--first=57", "--seeds=3"),
    ("--node=mixed", "--first=65", "--seeds=3"),
)
"""Each has a durable server, and clusters of three and five nodes."""
CI_SWEEP_CASES = (
    "ticketingd/start/mkdir/directory/1/ENOSPC/once",
    "ticketingd/start/open/any/1/EMFILE/for-good",
    "ticketingd/start/thread/any/3/EAGAIN/for-good",
    "ticketingd/grant/accept/any/1/EMFILE/for-good",
    "ticketingd/grant/sync/wal-N/2/EIO/once",
    "ticketingd/grant/write/wal-N/1/ENOSPC/once",
    "ticketingd/segment/open/any/1/EMFILE/for-good",
    "ticketingd/segment/rename/spare/1/ENOSPC/for-good",
    "ticketingd/segment/write/spare/2/ENOSPC/for-good",
    "ticketingd/restart/read/wal-N/1/EIO/once",
    "ticketingd/snapshot/sync/snapshot-N.tmp/1/ENOSPC/for-good",
    "ticketingd/replay/open/wal-N/1/EMFILE/for-good",
    "ticketing-server/grant/sync/wal-N/2/EIO/once",
    "ticketing-server/segment/rename/spare/1/ENOSPC/for-good",
)
"""None has a cluster, and each fails a call that its step makes whatever the timing."""
PYTEST_OPTIONS = ("-q", "-rfEs", f"--junitxml={REPORTS}/pytest.xml")
SIMULATOR = {"PYTHONPATH": "server/sim"}
QUICKSTARTS = "tools/tests/test_quickstarts.py"
CLIENTS = frozenset(load_languages())
ENGINE_MANIFEST = "--manifest-path=server/engine/Cargo.toml"
DAEMON = "server/engine/target/checked/ticketingd"
PACKAGE_TESTS = ("deploy/tests/test_package.py", "deploy/tests/test_package_backup.py")
PACKAGE_SCRIPTS = ("build", "notices", "install", "postinst", "prerm", "postrm", "backup")
RUNBOOKS = "docs/tests/test_runbooks_*.py"
INSTALLS = (
    "deploy/tests/test_form_new_home.py",
    "docs/tests/test_snippets.py::test_the_servers_install_as_their_pages_say",
)
"""The tests that build the servers from nothing, as a new user does."""
IN_OTHER_PARTS = ("tests/go", "tests/java", "links")
"""The parts that `full` leaves out, because slow/go, slow/java and api-pages do their work too."""
CHECK_ONLY = {"CI": "true"}
"""Makes a generator report an outdated file instead of writing it."""


def python(module: str, *words: str) -> Command:
    return (sys.executable, "-m", module, *words)


def lacks(program: str) -> str:
    return "" if shutil.which(program) else f"{program} is not installed"


def pytest(*words: str) -> Command:
    return python("pytest", *PYTEST_OPTIONS, *words)


def harness(name: str, *words: str) -> Part:
    """Return a part that runs the conformance harness with these options."""
    folder = f"conformance/report/{name.replace('/', '-')}"
    command = python("ticketing_conformance", "--require-all", f"--report={folder}", *words)
    reports = f"{folder}/junit.xml"
    return Part(name, [command], {}, CORES, CLIENTS, has_tests=True, other_reports=reports)


def _after_daemon(part: Part) -> Part:
    """Return a part that builds ticketingd first."""
    build = ("cargo", "build", ENGINE_MANIFEST, "--locked", "--profile=checked", "-pticketingd")
    return replace(part, commands=[build, *part.commands], missing=lacks("cargo"))


def _with_native_nodes(name: str, *words: str) -> Part:
    """Return a part that runs cluster cases with ticketingd, while no other part runs."""
    return replace(_after_daemon(harness(name, f"--daemon={DAEMON}", *words)), slots=SLOTS)


def _sweep(name: str, *words: str) -> Part:
    """Return a part that fails the system calls of real nodes, while no other part runs."""
    folder = {"PYTHONPATH": "server"}
    return _after_daemon(Part(name, [python("tests.programs.io_sweep", *words)], folder, SLOTS))


def _with_rust_node(part: Part) -> Part:
    """Return a part that first builds the Rust node for its Python code, if cargo is there."""
    if lacks("cargo"):
        return part
    paths = ":".join(filter(None, (part.environment.get("PYTHONPATH"), str(NATIVE_NODE))))
    commands = [python("tools.native_node"), *part.commands]
    return replace(part, commands=commands, environment={**part.environment, "PYTHONPATH": paths})


def _in_lockstep(part: Part) -> Part:
    """Return a part of the simulator that also compares the Raft cores, if Rust's can be built."""
    if lacks("cargo"):
        return part
    commands = [(*command, "--lockstep") for command in part.commands]
    return _with_rust_node(replace(part, commands=commands))


def _rust_simulation(name: str, *runs: Command) -> Part:
    """Return a part that runs the simulator with the Rust node, once for each list of options."""
    commands = [python("ticketing_sim", *options) for options in runs]
    return _with_rust_node(Part(name, commands, SIMULATOR, CORES, missing=lacks("cargo")))


def _compatibility(name: str, side: str, *words: str) -> Part:
    """Return a part that runs cases with one side from each released commit."""
    folder = f"conformance/report/released-{name}"
    common = python("tools.compatibility", side, "--require-all", *words)
    commands = [(*common, f"--commit={one}", f"--report={folder}/{one}") for one in COMMITS]
    part = harness(f"compatibility/{name}")
    return replace(part, commands=commands, other_reports=f"{folder}/*/junit.xml")


def _exit_hook(program: str) -> Part:
    """Return a part that tests the Python client's exit hook with another interpreter."""
    folder = f".nox/{program}"
    own = f"{folder}/bin/python"
    projects = ("--editable=server", "--editable=clients/python")
    commands = [
        (program, "-m", "venv", "--clear", folder),
        (own, "-m", "pip", "install", "--quiet", "pytest>=8,<10", *projects),
        (own, "-m", "pytest", *PYTEST_OPTIONS, "clients/python/tests/test_exit.py"),
    ]
    return Part(f"exit-hook/{program}", commands, has_tests=True, missing=lacks(program))


@dataclass(frozen=True)
class Levels:
    """Builds the parts. `table` has the variables that give servers the compiled lock table."""

    table: Mapping[str, str]

    def tests(self) -> Iterator[Part]:
        """The unit, model and scenario tests of both servers and every client."""
        yield from self._packages_tests("tests", "not slow")
        crates = ("-pticketing-table", "-pticketing-node", "-pticketingd")
        command = ("cargo", "test", ENGINE_MANIFEST, "--locked", "--profile=checked", *crates)
        yield Part("tests/ticketingd", [command], has_tests=True, missing=lacks("cargo"))
        yield from task_parts("tests")

    def lint(self) -> Iterator[Part]:
        """The formatters, linters and type checkers."""
        checkers = [python("mypy", "--strict", sources) for sources in TYPED]
        checkers.append(python("mypy", "--strict", "--exclude=/tests/", "-ptools", "-pbench.soak"))
        checkers.append(
            ("env", "MYPYPATH=bench", *python("mypy", "--strict", "-mrun", "-pmeasure"))
        )
        yield Part("lint/types", checkers)
        yield from task_parts("lint")
        ruff = [python("ruff", "check", "."), python("ruff", "format", "--check", ".")]
        yield Part("lint/python", [*ruff, ("lint-imports", "--no-cache")])
        manifest = ENGINE_MANIFEST
        clippy = ("cargo", "clippy", manifest, "--all-targets", "--quiet", "--", "-D", "warnings")
        yield Part(
            "lint/table",
            [("cargo", "fmt", manifest, "--all", "--check"), clippy, python("tools.daemon_layers")],
            missing=lacks("cargo"),
        )
        manifests = ("deploy/kubernetes.yaml", "deploy/kubernetes-admin.yaml")
        kubernetes = ("kubernetes-validate", "--strict", *manifests)
        hadolint = ("hadolint", "deploy/Dockerfile", "deploy/Dockerfile.ticketingd")
        yield Part("lint/deploy", [hadolint, kubernetes])
        scripts = [f"deploy/package/{name}" for name in PACKAGE_SCRIPTS]
        yield Part("lint/shell", [("shellcheck", *scripts)], missing=lacks("shellcheck"))
        yield Part("lint/workflows", [("actionlint",)], missing=lacks("actionlint"))
        tsc = str(ROOT / "spec/tools/node_modules/.bin/tsc")
        form = [python("tools.deploy_page"), (tsc, "--project", "docs/deploy")]
        yield Part("lint/form", form, CHECK_ONLY, missing=lacks(tsc))

    def packages(self) -> Iterator[Part]:
        """Builds each package, and tries it."""
        yield Part("packages/python", [python("tools.packages", "python")])
        for name in ("table", "ticketingd"):
            yield Part(f"packages/{name}", [python("tools.packages", name)], missing=lacks("cargo"))
        yield from task_parts("packages")

    def ci(self) -> Iterator[Part]:
        """What CI runs after `tests`. The set is fixed, so its result depends only on the files."""
        # Each worker starts its own adapters, which is most of the work in a short run.
        workers = f"-n{SLOTS}"
        yield harness("conformance/bytes", workers, *(f"--suite={suite}" for suite in CI_SUITES))
        yield from self._servers()
        cases = (f"--case={case}" for case in CI_DAEMON_CASES)
        yield _after_daemon(harness("conformance/share", f"--daemon={DAEMON}", workers, *cases))
        yield replace(_sweep("sweep/few", *(f"--case={it}" for it in CI_SWEEP_CASES)), slots=1)
        yield from self._quick()
        seeds = python("ticketing_sim", f"--seeds={CI_SEEDS}", "--engine", self._engines())
        yield _in_lockstep(Part("sim/few", [seeds], self._with_table("server/sim"), slots=CORES))
        yield _rust_simulation("sim/few-in-rust", *CI_RUST_SEEDS)
        cases = (f"--case=cluster/{name}" for name in CI_CLUSTER_CASES)
        yield replace(harness("cluster/few", *cases), slots=SLOTS)
        case = f"--case=cluster/{CI_MIXED_CLUSTER_CASE}"
        yield _with_native_nodes("cluster/one-mixed", "--leader=native", case)

    def full(self) -> Iterator[Part]:
        """Everything except `bugs`, the soak tests and the benchmarks."""
        # The parts that need all clients can only follow one another, so they start first.
        yield from self._with_all_clients()
        rest = [*self._slow(), *self._servers(), *self.tests(), *self._quick()]
        yield from (part for part in rest if part.name not in IN_OTHER_PARTS)

    def bugs(self) -> Iterator[Part]:
        """Fuzzing, failed system calls, and the checks that the tests find deliberate bugs."""
        yield _sweep("sweep/all")
        yield Part("mutants", [python("tools.mutants")], slots=CORES, builds=frozenset(["python"]))
        yield Part("sim/bugs", [python("ticketing_sim", "--bugs")], SIMULATOR, slots=CORES)
        yield _rust_simulation("sim/bugs-in-lockstep", ("--bugs", "--lockstep"))
        yield _rust_simulation("sim/bugs-in-rust", ("--bugs", "--node=native"))
        yield Part("fuzz", [python("ticketing_fuzz")], {"PYTHONPATH": "server/fuzz"}, slots=CORES)
        yield from task_parts("fuzz")
        # Running these needs cargo-fuzz, so they are only compiled.
        targets = [
            ("cargo", "check", f"--manifest-path={crate}/fuzz/Cargo.toml")
            for crate in ("server/engine/ticketingd", "clients/rust")
        ]
        yield Part("rust-fuzz-targets", targets, slots=CORES, missing=lacks("cargo"))

    def machines(self) -> Iterator[Part]:
        """The manual, on emulated machines with real systemd and Docker."""
        yield replace(self._pytest("machines", "deploy/machines"), slots=SLOTS)

    def _with_all_clients(self) -> Iterator[Part]:
        # These run alone, because they race the protocol's fixed times and the elections.
        yield replace(harness("conformance/all"), slots=SLOTS)
        yield replace(harness("cluster/all", "--suite=cluster"), slots=SLOTS)
        yield _with_native_nodes("cluster/native", "--suite=cluster")
        # Each case has now run with each kind of leader, so it needs only one mixed cluster.
        for number, kind in enumerate(KINDS, 1):
            options = ("--suite=cluster", f"--leader={kind}", f"--share={number}/{len(KINDS)}")
            yield _with_native_nodes(f"cluster/{kind}-leads", *options)
        daemon = f"--daemon={DAEMON}"
        suites = (f"--suite={suite}" for suite in ("identity", "mixed", *OTHER_SUITES))
        clients = harness("conformance/ticketingd-clients", daemon, "--with-server", *suites)
        yield replace(_after_daemon(clients), slots=SLOTS)
        yield replace(self._pytest("slow/integrations", "integrations/tests"), builds=CLIENTS)
        yield _compatibility("clients", "clients")
        yield _after_daemon(_compatibility("ticketingd", "clients", daemon))
        yield _compatibility("server", "server")
        yield replace(self._pytest("slow/bench", "bench/tests"), builds=CLIENTS)
        tools = self._pytest("slow/tools", "tools/tests", f"--ignore={QUICKSTARTS}")
        yield replace(tools, builds=CLIENTS)
        yield Part("demo", [python("tools.demo.languages")], slots=CORES, builds=CLIENTS)
        references = python("tools.site", "--api", "--out=build/site-with-api")
        yield Part("api-pages", [references], CHECK_ONLY, CORES, CLIENTS)

    def _quick(self) -> Iterator[Part]:
        yield from self.lint()
        spec = [python("ticketing_spec", command) for command in ("check", "diff", "generate")]
        yield Part("spec", [*spec, python("tools.daemon_settings")], CHECK_ONLY)
        yield Part("links", [python("tools.site")], CHECK_ONLY)

    def _servers(self) -> Iterator[Part]:
        """The server suite, and the quick tests of both programs."""
        # These tests mostly wait for a process, so they take more workers.
        words = (f"-n{SLOTS}", PROGRAMS, "-m", "not slow")
        yield self._pytest("programs/quick", *words)
        yield _after_daemon(Part("deploy/package", [pytest(*PACKAGE_TESTS)], has_tests=True))
        part = replace(harness("conformance/compiled", "--suite=server"), builds=frozenset())
        yield replace(part, environment=self.table, slots=1, missing=self._lacks_table())
        part = harness("conformance/ticketingd", f"--daemon={DAEMON}", "--suite=server")
        yield replace(_after_daemon(part), builds=frozenset(), slots=1)

    def _packages_tests(self, level: str, marks: str) -> Iterator[Part]:
        for name, folder in PACKAGES_WITH_PYTEST.items():
            words = (f"{folder}/tests", f"--ignore={PROGRAMS}", "-m", marks)
            part = self._pytest(f"{level}/{name}", *words)
            yield _with_rust_node(part) if name == "server" else part

    def _slow(self) -> Iterator[Part]:
        # The runbooks mostly wait for timeouts and alerts, so they take little of the machine.
        runbooks = (str(path.relative_to(ROOT)) for path in sorted(ROOT.glob(RUNBOOKS)))
        yield replace(self._pytest("slow/runbooks", *runbooks), slots=1)
        yield _in_lockstep(Part("sim/seeds", [python("ticketing_sim")], SIMULATOR, CORES))
        for node in ("native", "mixed"):
            yield _rust_simulation(f"sim/{node}-nodes", (f"--node={node}",))
        yield self._pytest("slow/installs", *INSTALLS)
        yield self._pytest("programs/slow", PROGRAMS, "-m", "slow")
        yield from self._packages_tests("slow", "slow")
        yield self._pytest("slow/conformance", "conformance/tests")
        no_installs = [f"--deselect={test}" for test in INSTALLS]
        no_package = [f"--ignore={file}" for file in PACKAGE_TESTS]
        yield self._pytest("slow/deploy", "deploy/tests", *no_package, *no_installs)
        yield self._pytest("slow/docs", "docs/tests", f"--ignore-glob={RUNBOOKS}", *no_installs)
        for name in sorted(CLIENTS):
            command = pytest(f"{QUICKSTARTS}::test_the_quickstart_of_a_language[{name}]")
            yield Part(f"quickstart/{name}", [command], builds=frozenset([name]), has_tests=True)
        pages = self._pytest("quickstart/pages", QUICKSTARTS, "-k", "not of_a_language")
        yield replace(pages, builds=frozenset(["javascript"]))
        yield from task_parts("slow")
        yield from task_parts("api")
        yield from self.packages()
        yield from map(_exit_hook, PYTHONS)

    def _pytest(self, name: str, *words: str) -> Part:
        command = pytest(f"-n{CORES}", "--dist=worksteal", *words)
        return Part(name, [command], self.table, slots=CORES, has_tests=True)

    def _engines(self) -> str:
        return "mixed" if self.table else "python"

    def _lacks_table(self) -> str:
        return "" if self.table else "the compiled lock table needs cargo"

    def _with_table(self, folder: str) -> dict[str, str]:
        return {"PYTHONPATH": ":".join([folder, *self.table.values()])}


LEVELS: dict[str, Callable[[Levels], Iterator[Part]]] = {
    "tests": Levels.tests,
    "lint": Levels.lint,
    "packages": Levels.packages,
    "ci": Levels.ci,
    "full": Levels.full,
    "bugs": Levels.bugs,
    "machines": Levels.machines,
}
