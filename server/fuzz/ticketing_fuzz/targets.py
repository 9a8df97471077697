"""The list of the Python server's fuzz targets."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial

from ticketing_fuzz import clients, pages, peers, stored


@dataclass(frozen=True)
class Target:
    """A fuzz target.

    `run` must handle any input without raising an exception. `seeds` yields the seed corpus.
    """

    name: str
    about: str
    run: Callable[[bytes], None]
    seeds: Callable[[], Iterator[bytes]]


TARGETS = {
    target.name: target
    for target in (
        Target(
            "clients", "clients of versions 4 and 5", clients.version_5, partial(clients.seeds, 5)
        ),
        Target("clients-v3", "clients of version 3", clients.version_3, partial(clients.seeds, 3)),
        Target("client-log", "clients of a cluster, into its log", clients.log, clients.log_seeds),
        Target("entries", "payloads of a log's entries", clients.entry, clients.entry_seeds),
        Target("peers", "other nodes", peers.run, peers.seeds),
        Target("http", "browsers and scrapers", pages.run, pages.seeds),
        Target("snapshots", "files of snapshots", stored.snapshot, stored.snapshot_seeds),
        Target("log-files", "files of the write-ahead log", stored.log, stored.log_seeds),
    )
}
