"""Starts a cluster in which one follower's disk is full."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ticketing_conformance.polling import eventually

from tests.patience import readiness
from tests.programs.admin_tool import give_lead
from tests.programs.durable_servers import FILLER
from tests.programs.flood import flooder
from tests.programs.servers import ADMIN, Cluster
from tools.testing.small_disks import small_disk


@contextmanager
def with_a_full_follower(
    program: list[str], folder: Path, **settings: str
) -> Iterator[tuple[Cluster, Path]]:
    """Yield a cluster that slot 0 leads, and the file that fills the disk of slot 2."""
    with (
        small_disk(folder / "2", 24) as disk,
        Cluster(program, folder, **ADMIN | settings) as cluster,
    ):
        follower = cluster.nodes[2]
        follower.program = [*disk.prefix, *program]
        cluster.start()
        give_lead(cluster, 0)
        ballast = disk.fill()
        with flooder(cluster.nodes[0]) as client:

            def is_full() -> bool:
                list(client.ask(FILLER))
                return readiness(follower) == "the disk is full"

            eventually(is_full, "the follower's log has no room")
        yield cluster, ballast
