"""The steps of docs/operate/disasters.md that several runbooks share."""

import re
import sqlite3
from contextlib import closing

from hosts import Host, Site
from runbooks import Reader

CHOOSE = "disasters.md#choose-the-grace-and-the-lowest-token"
RESTORE = "disasters.md#restore-a-backup"
RECOVER = "disasters.md#when-a-majority-is-lost"
JOIN = "disasters.md#let-the-other-nodes-join"
HOUR_OF_TOKENS = 3_600_000 << 20


def choose(reader: Reader, host: Host, highest: int, grace: str = "") -> None:
    """Find the highest token with the page's query, and set the page's variables."""
    variables, query = map(reader.use, reader.blocks(CHOOSE))
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute(f"CREATE TABLE accounts AS SELECT 1 AS fence UNION SELECT {highest}")
        (found,) = database.execute(query).fetchone()
    host.profile = re.sub(r"\d{19}", str(found), variables) + (grace and f"GRACE={grace}")


def pause_s(site: Site) -> float:
    pause = site.leader().status()["grants_paused"]
    return pause["left_s"] if pause else 0


def dry_run(reader: Reader, survivors: list[Host]) -> Host:
    """Return the survivor that the page tells its reader to choose."""
    block = reader.blocks(RECOVER)[1]

    def progress(host: Host) -> list[int]:
        printed = reader.run(block, host, code=2)
        return [int(re.findall(rf"\b{name} (\d+)", printed)[0]) for name in ("term", "entry")]

    return max(survivors, key=progress)


def files_of(host: Host) -> set[str]:
    return {path.name for path in (host.folder / "lib/ticketing").iterdir()}
