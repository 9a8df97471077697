"""Sets up two teams with their own secrets and prefixes, and queues their waiters."""

from pathlib import Path

from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.secret_files import SECRETS

RULES = "a a/\nb b/\nops *\n"
WAIT_MS = 600_000


def write_team_files(folder: Path) -> dict[str, str]:
    (folder / "secrets").write_text(SECRETS)
    (folder / "rules").write_text(RULES)
    return {"secret_file": str(folder / "secrets"), "access_file": str(folder / "rules")}


def add_waiters(client: PlainClient, key: bytes, count: int) -> None:
    for _ in range(count):
        client.acquire(key, WAIT_MS)
    # A reply to a later request shows that the table has the waiters, also if there is a log.
    client.acquire(key)
    assert client.read_frame()[0] == c.REPLY_TIMED_OUT
