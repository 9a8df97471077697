"""The resources that a test needs in order to run."""

from dataclasses import dataclass, field

from ticketing_conformance.adapters.languages import AdapterPool
from ticketing_conformance.lockstep.replayers import ReplayerPool
from ticketing_conformance.lockstep.search import FIXED_SEEDS
from ticketing_conformance.peers.server_pool import ServerPool
from ticketing_conformance.suites.kaitai import KaitaiParser


@dataclass
class Tools:
    """The adapters, servers and options shared by all tests in a process."""

    adapters: AdapterPool
    servers: ServerPool
    kaitai: KaitaiParser | None = None
    case_seconds: float | None = None
    """If set, the maximum number of seconds that any test case may take."""
    soak: bool = False
    """Whether to run the long-running (soak) version of each case."""
    replayers: ReplayerPool = field(default_factory=ReplayerPool)
    seeds: range = FIXED_SEEDS
    """The seeds of the lockstep suite's generated traces."""
