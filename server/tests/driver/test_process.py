"""Tests the limit on open files, and what the garbage collector may skip."""

import asyncio
import gc
import resource
import subprocess
import sys

import pytest
import uvloop
from ticketing_conformance.polling import WAIT_S
from ticketing_server.driver import process as service
from ticketing_server.protocol.limits import Limits


class TestFileLimit:
    def test_is_raised_as_far_as_the_system_lets_it(self) -> None:
        script = (
            "import resource; from ticketing_server.driver import process as service;"
            " from ticketing_server.protocol.limits import Limits;"
            " resource.setrlimit(resource.RLIMIT_NOFILE, (64, resource.getrlimit(7)[1]));"
            " text = service.raise_file_limit(Limits(connections=100));"
            " print(resource.getrlimit(resource.RLIMIT_NOFILE)[0], text)"
        )
        assert resource.RLIMIT_NOFILE == 7
        done = subprocess.run(
            [sys.executable, "-c", script],
            capture_output=True,
            text=True,
            timeout=WAIT_S,
            check=True,
        )
        needed = service.files_needed(Limits(connections=100))
        assert done.stdout == f"{needed} \n"

    def test_warns_if_the_limit_cannot_be_raised_enough(
        self, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        def refuse(which: int, limits: tuple[int, int]) -> None:
            if max(limits) > 1_024:
                raise ValueError("not allowed")

        monkeypatch.setattr(resource, "getrlimit", lambda which: (256, 1_024))
        monkeypatch.setattr(resource, "setrlimit", refuse)
        text = service.raise_file_limit(Limits(connections=5_000))
        assert text.startswith("--max-connections 5000 needs at least 5256 open files ")
        assert "the system allows only 1024: raise LimitNOFILE" in text


def test_objects_that_survive_a_full_garbage_collection_are_frozen() -> None:
    gc.unfreeze()  # The test runner has frozen its own objects.
    service.freeze_survivors("stop", {"generation": 1})
    service.freeze_survivors("start", {"generation": 2})
    assert gc.get_freeze_count() == 0
    gc.collect()  # Otherwise, earlier tests' garbage would be frozen too.
    service.freeze_survivors("stop", {"generation": 2})
    assert gc.get_freeze_count() > 1_000


def test_objects_are_frozen_only_on_a_loop_that_leaves_no_cycles() -> None:
    for make, trusted in ((asyncio.new_event_loop, False), (uvloop.new_event_loop, True)):
        loop = make()
        try:
            assert service.leaves_no_cycles(loop) is trusted
        finally:
            loop.close()
