"""Unpacks the directories that the releases wrote, and checks that a server has their contents."""

import json
import subprocess
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_server.testing import START_TIMEOUT_S

from tests.programs.servers import Server
from tools.release.fixtures import (
    FIXTURES,
    SECRETS,
    WITHOUT_SHARING,
    WRITERS,
    contents,
    secret_of,
)

EXPECTED = {
    commit: json.loads((FIXTURES / commit / "expected.json").read_text()) for commit in WRITERS
}


def unpack(commit: str, name: str, folder: Path, directories: int) -> None:
    archive = FIXTURES / commit / f"{name}.tar.gz"
    with tarfile.open(archive) as opened:
        assert sum("/snapshot-" in each for each in opened.getnames()) == directories
    subprocess.run(["tar", "--no-same-owner", "-xzf", archive, "-C", folder], check=True)


def expect(commit: str, name: str, url: str, leader: Callable[[], Server]) -> None:
    """Check that the servers have every ticket and waiter, and that tokens keep increasing."""
    expected = EXPECTED[commit][name]
    with ticketing.sync.connect(
        url, secret=secret_of(commit), connect_for=START_TIMEOUT_S
    ) as client:
        assert client.try_acquire("注文/42") is None
        with client.acquire("a new key") as ticket:
            assert ticket.token > expected["last_token"]
        assert contents(leader(), commit) == {
            kind: expected[kind] for kind in ("tickets", "waiters")
        }
        if "reference" in expected:
            client.adopt(expected["reference"]).release()
            assert client.try_acquire("handed over") is not None
        if commit != WITHOUT_SHARING:
            assert client.try_acquire("semaphore in the snapshot", limit=2) is None
            assert client.inspect("readers in the snapshot").holder_count == 2
            with ticketing.sync.connect(url, secret=SECRETS["billing"]) as billing:
                assert billing.try_acquire("billing/snapshot") is None
                with pytest.raises(ticketing.AuthError, match="billing/"):
                    billing.try_acquire("orders/42")
