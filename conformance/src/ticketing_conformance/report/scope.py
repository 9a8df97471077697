"""Describes what a run set out to test, so that the report can say what is missing."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from ticketing_conformance.report.origin import Origin
from ticketing_conformance.suites.golden import Transcript


@dataclass(frozen=True)
class Scope:
    """The clients, suites and scenarios that exist, and how far the run got."""

    languages: Mapping[str, str] = field(default_factory=dict)
    """The display name of each client in adapters.toml, in the file's order."""
    started: Collection[str] = ()
    without_toolchain: Collection[str] = ()
    broken: Collection[str] = ()
    """The clients that could not be built or started."""
    suites: Sequence[str] = ()
    golden: Mapping[str, Transcript] = field(default_factory=dict)
    """The transcript of each identity scenario."""
    chosen: int = 0
    """The number of checks that the run was to perform."""
    left_out: int = 0
    """The number of checks that options have removed from the chosen suites."""
    is_interrupted: bool = False
    skips_are_reviewed: bool = True
    """Whether the project's own expectations say that the skipped checks can't apply."""
    options: str = ""
    """The harness's command-line arguments, quoted for a shell."""
    origin: Origin = field(default_factory=Origin)

    def title(self, client: str) -> str:
        """Return a client's display name, in a form that can be part of a list."""
        return self.languages.get(client, client).replace(" and ", "/")
