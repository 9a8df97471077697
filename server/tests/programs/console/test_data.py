"""Runs the reference's tests of the console against ticketingd, and tests when it has one.

The tests with clusters run through `test_reference_cluster.py`, and the access rules through
`test_status_access.py`.
"""

from __future__ import annotations

import json
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from threading import Event
from types import SimpleNamespace
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen
from uuid import uuid4

import pytest
from ticketing_server.testing import ServerProcess, running_cluster

from tests.patience import WAIT_S, eventually, wait_until_ready
from tests.programs.admin import admin_daemon  # noqa: F401
from tests.programs.flood import Flooder, acquire
from tests.programs.node_tests import REFERENCE, node_tests
from tests.programs.node_tests import tests_in as found_in
from tests.programs.reference_tests import as_class

pytestmark = pytest.mark.slow

IN_A_BROWSER = ("test_console_page.py", "test_console_sharing.py")
WITHOUT_A_BROWSER = {
    "test_console_data.py": [
        "test_keys_and_their_queues",
        "test_a_search_puts_the_exact_key_first_and_finds_clients",
        "test_a_wrong_parameter_is_refused",
    ],
    "admin/test_console_actions.py": [
        "test_a_ticket_is_ended_with_its_token_and_a_reason",
        "test_only_the_console_with_a_secret_may_act",
        "test_without_a_secret_actions_are_off_even_on_loopback",
        "test_the_server_shuts_down",
    ],
    "admin/test_several_holders.py": [
        "test_the_console_pages_a_keys_holders",
        "test_a_forced_release_ends_one_holder",
    ],
    "test_paused_grants.py": ["test_during_the_restart_grace"],
    "test_reloading.py": ["test_tokens_and_admin_secrets_are_watched"],
    "test_restricted_secrets.py": [
        "test_no_reload_lets_a_restricted_secret_open_more",
        "test_a_refused_rule_does_not_keep_a_removed_admin_secret",
    ],
}


def refusal(url: str, data: bytes | None = None, **headers: str) -> tuple[int, str]:
    with pytest.raises(HTTPError) as caught:
        urlopen(Request(url, data, headers), timeout=WAIT_S).close()
    with caught.value as answer:
        return answer.code, answer.read().decode()


class WithConsole(ServerProcess):
    """A server that is asked for its console, with the parts of `ServerThread` that tests use."""

    is_durable = False

    def __init__(self, **settings: str) -> None:
        super().__init__(http_host="localhost", **settings)
        self._env["NOTIFY_SOCKET"] = f"{self._folder.name}/notify"
        if self.is_durable:
            self._flags["data-dir"] = f"{self._folder.name}/data"

    def start(self) -> None:
        super().start()
        wait_until_ready(self)

    @property
    def log_lines(self) -> list[str]:
        """The log of all earlier requests. A thread writes it, so this waits for a later line."""
        marker = uuid4().hex
        # The log limits the rate of such lines, so it may take several.
        eventually(lambda: refusal(self.http_url, Host=marker) and marker in self.log, "the line")
        return self.log.splitlines(keepends=True)

    def counters(self) -> SimpleNamespace:
        return SimpleNamespace(**json.loads(self.get("/status", WAIT_S)))

    def call(self, what: Callable[[Any], object]) -> object:
        stop_asked = Event()
        if self.counters().draining:
            stop_asked.set()
        return what(SimpleNamespace(stop_asked=stop_asked))

    def reload(self) -> None:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.settimeout(WAIT_S)
            systemd.bind(self._env["NOTIFY_SOCKET"])
            self.send_signal(signal.SIGHUP)
            assert [systemd.recv(99)[:5] for _ in range(2)] == [b"RELOA", b"READY"]
        Path(self._env["NOTIFY_SOCKET"]).unlink()


@pytest.fixture(autouse=True)
def _choose_ticketingd(program: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ServerProcess, "command", staticmethod(lambda: [program]))
    for file in (*IN_A_BROWSER, *WITHOUT_A_BROWSER):
        for name in ("ServerThread", "ServerProcess"):
            if hasattr(module := sys.modules.get(Path(file).stem), name):
                monkeypatch.setattr(module, name, WithConsole)


@pytest.fixture(params=["memory", "durable"])
def _in_both_modes(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(WithConsole, "is_durable", request.param == "durable")


def reused_classes() -> list[type]:
    def without_nodes(file: str) -> list[str]:
        found = (test for test, _, _ in found_in(REFERENCE / file, REFERENCE))
        return [test.partition("::")[2] for test in found if test not in node_tests()]

    chosen = {file: without_nodes(file) for file in IN_A_BROWSER} | WITHOUT_A_BROWSER
    return [as_class(*each) for each in chosen.items()]


globals().update({made.__name__: made for made in reused_classes()})
# The other tests expect that a pong follows the requests before it, as it does in memory mode.
pytest.mark.usefixtures("_in_both_modes")(globals()["TestConsoleActions"])


@pytest.mark.parametrize("is_durable", [False, True])
def test_there_is_no_console_unless_it_is_asked_for(is_durable: bool, tmp_path: Path) -> None:
    (secret := tmp_path / "admin").write_text("secret-of-the-operators")
    data = {"data_dir": str(tmp_path / "data")} if is_durable else {}
    with ServerProcess(admin_secret_file=str(secret), **data) as server:
        url = server.http_url
        headers = {"Authorization": f"Bearer {secret.read_text()}", "Origin": url}
        for path in ("", "console/main.js", "console/overview", "console/keys", "console/drain"):
            code, text = refusal(f"{url}/{path}", b"" if "drain" in path else None, **headers)
            assert (code, "--http-host localhost" in text) == (404, True)
        eventually(lambda: "  metrics " in server.log, "the banner is written")
        assert "  console " not in server.log
        assert "--admin-secret-file has no effect" in server.log


def test_a_token_asks_for_it_too(tmp_path: Path) -> None:
    for name in ("token", "admin"):
        (tmp_path / name).write_text(f"the-{name}-of-the-operators")
    files = {"http_token_file": f"{tmp_path}/token", "admin_secret_file": f"{tmp_path}/admin"}
    with ServerProcess(**files) as server:
        assert "<html" in server.get("/")
        eventually(lambda: f"  console    {server.http_url}/\n" in server.log, "the banner has it")
        assert "no effect" not in server.log


def test_a_node_without_a_console_announces_none() -> None:
    with running_cluster() as cluster:
        follower = cluster.nodes[cluster.leader(unanimous=True) - 1]
        assert json.loads(follower.get("/status"))["node"]["leader_console"] is None
        assert refusal(follower.http_url)[0] == 404


def test_the_charts_begin_after_the_log_is_replayed(tmp_path: Path) -> None:
    def requests() -> list[float]:
        return json.loads(server.get("/console/overview"))["history"]["requests_per_s"]

    with ServerProcess(http_host="localhost", data_dir=str(tmp_path)) as server:
        with closing(Flooder(server)) as holder:
            holder.send(acquire(1 + number, b"%d" % number) for number in range(1_000))
        server.kill()
        server.start()
        eventually(requests, "there are two samples")
        assert requests()[0] == 0
        assert json.loads(server.get("/console/overview"))["history"]["tickets"][0] == 1_000
