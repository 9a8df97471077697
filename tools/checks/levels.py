"""Says which parts each level has. Long parts come first, so that short ones fill the gaps."""

from __future__ import annotations

import shutil
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace

from ticketing_conformance.adapters.languages import load_languages
from ticketing_conformance.share import WHOLE, Share

from tools.checks.runner import CORES, SLOTS, Command, Part
from tools.checks.tasks import task_parts
from tools.environments import ROOT

TYPED = (
    "spec/src",
    "server/src",
    "clients/python/src",
    "conformance/src",
    "server/sim",
    "server/fuzz",
)
PACKAGES_WITH_PYTEST = {"server": "server", "python": "clients/python", "spec": "spec"}
CI_SUITES = ("vectors", "identity", "mixed")
OTHER_SUITES = ("behaviour", "faults", "hostile")
CI_CLUSTER_CASES = ("a-queue-over-a-kill", "clients-find-the-leader", "held-back-waiters")
CI_SEEDS = 8
CLIENTS = frozenset(load_languages())
ENGINE_MANIFEST = "--manifest-path=server/engine/Cargo.toml"
DAEMON = "server/engine/target/checked/ticketingd"
RUNBOOKS = "docs/tests/test_runbooks_*.py"
INSTALLS = (
    "deploy/tests/test_form_new_home.py",
    "docs/tests/test_snippets.py::test_the_servers_install_as_their_pages_say",
)
"""The tests that build the servers from nothing, as a new user does."""
CHECK_ONLY = {"CI": "true"}
"""Makes a generator report an outdated file instead of writing it."""


def python(module: str, *words: str) -> Command:
    return (sys.executable, "-m", module, *words)


def lacks(program: str) -> str:
    return "" if shutil.which(program) else f"{program} is not installed"


def harness(report: str, *words: str) -> Command:
    folder = f"--report=conformance/report/{report}"
    return python("ticketing_conformance", "--require-all", folder, *words)


def _daemon_part(name: str, *commands: Command) -> Part:
    """Return a part that builds ticketingd, and then runs these commands."""
    build = ("cargo", "build", ENGINE_MANIFEST, "--locked", "--profile=checked", "-pticketingd")
    return Part(name, [build, *commands], slots=CORES, missing=lacks("cargo"))


@dataclass(frozen=True)
class Levels:
    """Builds the parts. `table` has the variables that give servers the compiled lock table."""

    table: Mapping[str, str]
    share: Share = WHOLE

    def tests(self) -> Iterator[Part]:
        """The unit, model and scenario tests of the server, both tables and every client."""
        for name, folder in PACKAGES_WITH_PYTEST.items():
            yield self._pytest(f"tests/{name}", f"{folder}/tests", "-m", "not slow")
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
            [("cargo", "fmt", manifest, "--all", "--check"), clippy],
            missing=lacks("cargo"),
        )
        kubernetes = ("kubernetes-validate", "--strict", "deploy/kubernetes.yaml")
        hadolint = ("hadolint", "deploy/Dockerfile", "deploy/Dockerfile.ticketingd")
        yield Part("lint/deploy", [hadolint, kubernetes])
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
        """What CI runs after `tests`: the quick checks, and one share of the slow ones."""
        suites = [f"--suite={suite}" for suite in CI_SUITES]
        yield Part("conformance/bytes", [harness("bytes", *suites)], slots=CORES, builds=CLIENTS)
        yield self._server_suite()
        yield from self._quick()
        number, shares = self.share
        some = (f"--first={(number - 1) * CI_SEEDS}", f"--seeds={CI_SEEDS}")
        seeds = python("ticketing_sim", *some, "--engine", self._engines())
        yield Part("sim/few", [seeds], self._with_table("server/sim"), slots=CORES)
        cases = [f"--case=cluster/{name}" for name in CI_CLUSTER_CASES]
        yield Part("cluster/few", [harness("cluster", *cases)], slots=SLOTS, builds=CLIENTS)
        suites = [f"--suite={suite}" for suite in OTHER_SUITES]
        others = harness("share", *suites, *self._share_of_cases())
        yield Part("conformance/share", [others], slots=CORES, builds=CLIENTS)
        yield from self._divisible()
        yield from list(self._slow())[number - 1 :: shares]

    def full(self) -> Iterator[Part]:
        """Everything except the soak tests and the benchmarks."""
        everything = python("ticketing_conformance", "--require-all")
        # Alone, because many cases have a bound of a second or two, which a compiler can use up.
        yield Part("conformance/all", [everything], slots=SLOTS, builds=CLIENTS)
        yield Part("sim/seeds", [python("ticketing_sim")], {"PYTHONPATH": "server/sim"}, CORES)
        # The runbooks, frameworks, databases and installations take minutes, which CI can't spare.
        runbooks = (str(path.relative_to(ROOT)) for path in sorted(ROOT.glob(RUNBOOKS)))
        yield self._pytest("slow/runbooks", *runbooks)
        yield replace(self._pytest("slow/integrations", "integrations/tests"), builds=CLIENTS)
        yield self._pytest("slow/installs", *INSTALLS)
        yield from self._slow()
        yield from self._compatibility()
        yield from self._divisible()
        yield self._server_suite()
        yield from self.tests()
        yield from self._quick()

    def _compatibility(self) -> Iterator[Part]:
        """The released clients against both servers, and the clients against the released ones."""

        def released(side: str, report: str, *words: str) -> Command:
            folder = f"--report=conformance/report/{report}"
            return python("tools.compatibility", side, "--require-all", folder, *words)

        clients = released("clients", "released-clients")
        yield Part("compatibility/clients", [clients], slots=CORES, builds=CLIENTS)
        clients = released("clients", "released-clients-ticketingd", f"--daemon={DAEMON}")
        yield replace(_daemon_part("compatibility/ticketingd", clients), builds=CLIENTS)
        server = released("server", "released-server")
        yield Part("compatibility/server", [server], slots=CORES, builds=CLIENTS)

    def _quick(self) -> Iterator[Part]:
        yield from self.lint()
        spec = [python("ticketing_spec", command) for command in ("check", "diff", "generate")]
        yield Part("spec", [*spec, python("tools.daemon_settings")], CHECK_ONLY)
        yield Part("links", [python("tools.site")], CHECK_ONLY)

    def _server_suite(self) -> Part:
        command = harness("compiled", "--suite=server")
        return Part("conformance/compiled", [command], self.table, missing=self._lacks_table())

    def _divisible(self) -> Iterator[Part]:
        """The slow parts that can run a share of their own work."""
        share = self._share_flag()
        simulator = {"PYTHONPATH": "server/sim"}
        yield Part("sim/bugs", [python("ticketing_sim", "--bugs", share)], simulator, slots=CORES)
        mutants = python("tools.mutants", share)
        yield Part("mutants", [mutants], slots=CORES, builds=frozenset(["python"]))
        suites = [f"--suite={suite}" for suite in ("identity", "mixed", *OTHER_SUITES)]
        cases = (*suites, *self._share_of_cases())
        clients = harness("ticketingd-clients", f"--daemon={DAEMON}", *cases)
        part = _daemon_part("conformance/ticketingd-clients", clients)
        yield replace(part, slots=SLOTS - 1, builds=CLIENTS)
        cluster = harness("cluster", "--suite=cluster", share)
        yield Part("cluster/all", [cluster], slots=SLOTS, builds=CLIENTS)

    def _slow(self) -> Iterator[Part]:
        """The slow parts that run whole. CI takes them in turns."""
        fuzzer = {"PYTHONPATH": "server/fuzz", **CHECK_ONLY}
        yield Part("fuzz", [python("ticketing_fuzz")], fuzzer, slots=CORES)
        # Running these needs cargo-fuzz, so they are only compiled.
        targets = [
            ("cargo", "check", f"--manifest-path={crate}/fuzz/Cargo.toml")
            for crate in ("server/engine/ticketingd", "clients/rust")
        ]
        yield Part("rust-fuzz-targets", targets, slots=CORES, missing=lacks("cargo"))
        for name, folder in PACKAGES_WITH_PYTEST.items():
            yield self._pytest(f"slow/{name}", f"{folder}/tests", "-m", "slow")
        yield self._pytest("slow/conformance", "conformance/tests")
        no_installs = [f"--deselect={test}" for test in INSTALLS]
        yield self._pytest("slow/deploy", "deploy/tests", *no_installs)
        yield self._pytest("slow/docs", "docs/tests", f"--ignore-glob={RUNBOOKS}", *no_installs)
        yield replace(self._pytest("slow/bench", "bench/tests"), builds=CLIENTS)
        quickstarts = "tools/tests/test_quickstarts.py"
        tools = self._pytest("slow/tools", "tools/tests", f"--ignore={quickstarts}")
        yield replace(tools, builds=CLIENTS)
        for name in sorted(CLIENTS):
            test = f"{quickstarts}::test_the_quickstart_of_a_language[{name}]"
            command = python("pytest", "-q", "-rfEs", test)
            yield Part(f"quickstart/{name}", [command], builds=frozenset([name]), has_tests=True)
        pages = self._pytest("quickstart/pages", quickstarts, "-k", "not of_a_language")
        yield replace(pages, builds=frozenset(["javascript"]))
        server_suite = harness("ticketingd", f"--daemon={DAEMON}", "--suite=server")
        yield _daemon_part("conformance/ticketingd", server_suite)
        tested = ("-pticketing-table", "-pticketingd")
        yield _daemon_part(
            "slow/ticketingd",
            ("cargo", "test", ENGINE_MANIFEST, "--profile=checked", *tested),
            python("pytest", "-q", "-rfEs", "server/engine/ticketingd/tests"),
        )
        yield from task_parts("slow")
        yield from task_parts("api")
        yield from self.packages()
        yield Part("demo", [python("tools.demo.languages")], builds=CLIENTS)
        references = python("tools.site", "--api", "--out=build/site-with-api")
        yield Part("api-pages", [references], CHECK_ONLY, builds=CLIENTS)

    def _pytest(self, name: str, *words: str) -> Part:
        command = python("pytest", "-q", "-rfEs", f"-n{CORES}", "--dist=worksteal", *words)
        return Part(name, [command], self.table, slots=CORES, has_tests=True)

    def _share_flag(self) -> str:
        return "--share={}/{}".format(*self.share)

    def _share_of_cases(self) -> list[str]:
        """Return the harness's options for this share.

        Each worker starts its own adapters, which is most of a share's work. With many workers,
        those starts stall the cases that run beside them for seconds.
        """
        return [] if self.share == WHOLE else [self._share_flag(), f"-n{SLOTS}"]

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
}
