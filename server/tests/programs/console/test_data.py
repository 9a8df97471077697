"""Tests the keys and queues behind the console, and when a server has one."""

import json
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.console.console_api import get
from tests.programs.flood import acquire, flooder
from tests.programs.marks import only_ticketingd
from tests.programs.servers import CONSOLE, Server, running_cluster


def refusal(url: str, data: bytes | None = None, **headers: str) -> tuple[int, str]:
    with pytest.raises(HTTPError) as caught:
        urlopen(Request(url, data, headers), timeout=WAIT_S).close()
    with caught.value as answer:
        return answer.code, answer.read().decode()


def test_keys_and_their_queues(program: list[str]) -> None:
    with (
        Server(program, **CONSOLE) as server,
        PlainClient(server.address, label="api-1;go/1") as holder,
    ):
        for number in range(60):
            holder.hold(b"key %d" % number)
        with PlainClient(server.address, client_id=2, label="api-2;rust/1") as waiter:
            for _ in range(101):
                waiter.acquire(b"key 7", wait_ms=c.WAIT_MS_FOREVER)
            waiter.ping()
            first = get(server, "keys")
            second = get(server, "keys", after=first["after"])
            found = first["keys"] + second["keys"]
            assert [len(first["keys"]), len(second["keys"])] == [50, 10]
            assert (second["matching"], second["passed"], second["after"]) == (60, 50, None)
            assert len({row["key"] for row in found}) == 60
            assert (found[0]["key"], found[0]["waiters"]) == (r"key\x207", 101)
            assert found[0]["ticket"]["label"] == "api-1;go/1"
            # A search finds the key whether or not its special characters are escaped.
            for text in (r"key\x205", "key 5"):
                assert get(server, "keys", text=text)["matching"] == 11
            queue = get(server, "key", key=r"key\x207")
            rest = get(server, "key", key=r"key\x207", after=queue["after"])
            assert [len(queue["queue"]), len(rest["queue"]), rest["after"]] == [100, 1, None]
            assert queue["queue"][0]["label"] == "api-2;rust/1"
            overview = get(server, "overview")
            assert (overview["waiters"], overview["longest_queue"]) == (101, 101)
            assert overview["oldest_waiter"]["keys"] == [r"key\x207"]
            free = get(server, "key", key="free")
            assert (free["ticket"], free["waiters"], free["queue"]) == (None, 0, [])


def test_a_wrong_parameter_is_refused(program: list[str]) -> None:
    wrong = [("keys", {"after": text}) for text in ("x", "1:6", "1:zz", "1:é")]
    wrong += [("key", {"key": key}) for key in ("", "k" * (c.KEY_BYTES_MAX + 1))]
    wrong += [("key", {"key": "k", name: "1.5"}) for name in ("after", "holders_after")]
    with Server(program, **CONSOLE) as server:
        for name, query in wrong:
            with pytest.raises(HTTPError, match="400") as refused:
                get(server, name, **query)
            refused.value.close()


def test_a_search_puts_the_exact_key_first_and_finds_clients(program: list[str]) -> None:
    with (
        Server(program, **CONSOLE) as server,
        PlainClient(server.address, label="billing-1;go/1") as holder,
        PlainClient(server.address, client_id=2, label="mailer-2;rust/1") as other,
    ):
        for number in range(60):
            holder.hold(b"eu/orders/42/%d" % number)
        holder.hold(b"orders/42")
        other.hold(b"outbox")
        other.acquire(b"eu/orders/42/7", wait_ms=c.WAIT_MS_FOREVER)
        other.ping()
        first = get(server, "keys", text=" orders/42 ")
        second = get(server, "keys", text=" orders/42 ", after=first["after"])
        found = [row["key"] for row in first["keys"] + second["keys"]]
        assert found[:2] == ["orders/42", "eu/orders/42/7"]
        assert len(found) == len(set(found)) == 61
        assert (first["exact"], second["passed"]) == (True, 50)
        by_client = get(server, "keys", text="mailer", client="mailer")
        assert [row["key"] for row in by_client["keys"]] == ["eu/orders/42/7", "outbox"]
        assert not by_client["exact"]
        assert get(server, "keys", text="mailer")["matching"] == 0
        assert get(server, "keys", text="rust", client="rust")["matching"] == 0


@only_ticketingd("The Python server always has a console.")
def test_there_is_no_console_unless_it_is_asked_for(
    program: list[str], mode: dict[str, str], tmp_path: Path
) -> None:
    (secret := tmp_path / "admin").write_text("secret-of-the-operators")
    with Server(program, admin_secret_file=str(secret), **mode) as server:
        url = server.http_url
        headers = {"Authorization": f"Bearer {secret.read_text()}", "Origin": url}
        for path in ("", "console/main.js", "console/overview", "console/keys", "console/drain"):
            code, text = refusal(f"{url}/{path}", b"" if "drain" in path else None, **headers)
            assert (code, "--http-host localhost" in text) == (404, True)
        eventually(lambda: "  metrics " in server.log, "the banner is written")
        assert "  console " not in server.log
        assert "--admin-secret-file has no effect" in server.log


def test_setting_a_token_turns_the_console_on(program: list[str], tmp_path: Path) -> None:
    for name in ("token", "admin"):
        (tmp_path / name).write_text(f"the-{name}-of-the-operators")
    files = {"http_token_file": f"{tmp_path}/token", "admin_secret_file": f"{tmp_path}/admin"}
    with Server(program, **files) as server:
        assert "<html" in server.get("/")
        eventually(lambda: f"  console    {server.http_url}/\n" in server.log, "the banner has it")
        assert "no effect" not in server.log


@only_ticketingd("The Python server always has a console.")
def test_a_node_without_a_console_announces_none(program: list[str]) -> None:
    with running_cluster(program) as cluster:
        follower = cluster.nodes[cluster.leader(unanimous=True) - 1]
        assert json.loads(follower.get("/status"))["node"]["leader_console"] is None
        assert refusal(follower.http_url)[0] == 404


@pytest.mark.slow
def test_the_charts_begin_after_the_log_is_replayed(program: list[str], tmp_path: Path) -> None:
    def requests() -> list[float]:
        return json.loads(server.get("/console/overview"))["history"]["requests_per_s"]

    with Server(program, http_host="localhost", data_dir=str(tmp_path)) as server:
        with flooder(server) as holder:
            holder.execute(acquire(1 + number, b"%d" % number) for number in range(1_000))
        server.kill()
        server.start()
        eventually(requests, "there are two samples")
        assert requests()[0] == 0
        assert json.loads(server.get("/console/overview"))["history"]["tickets"][0] == 1_000


def test_the_oldest_waiter_is_no_standby(program: list[str]) -> None:
    with (
        Server(program, **CONSOLE, long_held_keys="primary/*") as server,
        PlainClient(server.address) as holder,
        PlainClient(server.address, client_id=2) as waiter,
    ):
        for key, oldest in ((b"primary/a", None), (b"orders/42", ["orders/42"])):
            holder.hold(key)
            waiter.acquire(key, wait_ms=c.WAIT_MS_FOREVER)
            waiter.ping()
            found = get(server, "overview")["oldest_waiter"]
            assert (found and found["keys"]) == oldest
            assert get(server, "key", key=key)["long_held"] == (oldest is None)
