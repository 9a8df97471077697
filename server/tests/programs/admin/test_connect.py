"""Compares ticketingd's answers to the admin command with the reference's, and tests large ones."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import ticketing.sync
from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli import calls
from ticketing_server.admin.cli.errors import REFUSED
from ticketing_server.admin.cli.target import Target
from ticketing_server.cluster import snapshot_file
from ticketing_server.protocol.constants_gen import WAIT_MS_FOREVER
from ticketing_server.settings.addresses import parse_address
from ticketing_server.testing import Certificates

from tests.plain_client import PlainClient
from tests.programs.admin.connection_checks import check_tls_options, check_wrong_addresses
from tests.programs.admin_tool import PYTHON_TOOL, at
from tests.programs.flood import hold_long_keys
from tests.programs.marks import only_ticketingd
from tests.programs.servers import ADMIN, PYTHON, Server, gauge

pytestmark = [
    pytest.mark.slow,
    only_ticketingd("They test its Connect port, or compare the programs."),
]


def test_both_servers_give_the_same_answers(
    server: Server, mode: dict[str, str], tmp_path: Path
) -> None:
    def answers(server: Server) -> list[str]:
        there, odd = at(server), " it's \\x41\n\u202e é "
        with (
            ticketing.sync.connect(server.url, name="holder") as client,
            PlainClient(server.address) as waiter,
        ):
            held = [client.acquire("pool", limit=2) for _ in range(2)] + [client.acquire(odd)]
            waiter.acquire(b"pool", wait_ms=WAIT_MS_FOREVER)
            eventually(lambda: PYTHON_TOOL.from_json("waiters", *at(server))["waiters"], "it waits")
            shown = PYTHON_TOOL.from_json("status", *at(server))
            said = [PYTHON_TOOL.output(name, "--json", *there) for name in ("tickets", "waiters")]
            said.append(PYTHON_TOOL.output("waiters", "--key", "pool", "--json", *there))
            said.append(PYTHON_TOOL.output("waiters", "--key", "other", "--json", *there))
            for key, token in (("pool", 0), ("pool", 1), (odd.replace("\\", r"\x5c"), 1)):
                said.append(PYTHON_TOOL.refusal(REFUSED, "force-release", key, str(token), *there))
            said.append(PYTHON_TOOL.refusal(REFUSED, "force-release", r"\xff\x00", "1", *there))
            said.append(
                PYTHON_TOOL.output("force-release", "pool", str(held[1].token), "--json", *there)
            )
        varying = r'"(\w+_(ms|us|id)|owner|client|name|peer|engine|index|commit_index|checksum'
        varying += r'|fingerprint)": ("[^"]+"|[\d.]+)|\d{16,}|127.0.0.1:\d+'
        return [re.sub(varying, r"\1", text) for text in (json.dumps(shown), *said)]

    settings = dict.fromkeys(mode, str(tmp_path / "reference"))
    with Server(PYTHON, **ADMIN, **settings) as reference:
        assert answers(server) == answers(reference)
    assert "admin_denied" not in server.log


def test_a_detached_waiter_is_listed_under_its_key(program: list[str]) -> None:
    with (
        Server(program, **ADMIN, reattach_grace="1m") as server,
        ticketing.sync.connect(server.url) as client,
        client.acquire_set(["a", "b"]),
    ):
        with PlainClient(server.address) as waiter:
            for key in (b"a", b"b"):
                waiter.acquire(key, wait_ms=WAIT_MS_FOREVER)
            waiter.ping()
        eventually(lambda: gauge(server, 'waiters{state="detached"}') == 2, "both are detached")
        (listed,) = PYTHON_TOOL.from_json("waiters", "--key", "b", *at(server))["waiters"]
        assert (listed["state"], listed["keys"], listed["peer"]) == ("detached", ["b"], "")


def test_the_python_tool_explains_failed_connections(
    program: list[str], certificates: Certificates, tmp_path: Path
) -> None:
    check_tls_options(program, PYTHON_TOOL, certificates, tmp_path)
    with Server(program, **ADMIN) as server:
        check_wrong_addresses(PYTHON_TOOL, server)


def test_drain_is_a_graceful_shutdown(server: Server) -> None:
    with ticketing.sync.connect(server.url) as client:
        client.acquire("key").release()
        PYTHON_TOOL.output("drain", "--reason", "moving", *at(server))
        assert server.wait() == 0
    events = r"admin_call call=drain caller=127.0.0.1:\d+ reason=moving\n.* draining\n.* stopped\n"
    assert re.search(events, server.log, re.DOTALL)


@pytest.mark.parametrize("is_tls", [False, True])
def test_large_answers_wait_for_their_turn_and_for_room_in_the_socket(
    program: list[str],
    tmp_path_factory: pytest.TempPathFactory,
    certificates: Certificates,
    is_tls: bool,
) -> None:
    def fetch(is_backup: bool) -> int:
        with calls.Calls(target) as admin:
            if is_backup:
                file = b"".join(answer.data for answer in admin.take_snapshot())
                return snapshot_file.read(file)[1].table.counts().tickets
            first = admin.list_tickets(pb.ListTicketsRequest(limit=5_000))
            assert 1 << 20 < first.ByteSize() < 5 << 18
            rest = admin.list_tickets(pb.ListTicketsRequest(after=first.next_after, limit=5_000))
            return len(first.tickets) + len(rest.tickets)

    folder = tmp_path_factory.mktemp("large")
    settings = {
        "data_dir": str(folder / "data"),
        "admin_listen": "127.0.0.1:0" if is_tls else f"unix:{folder}/admin",
        "admin_tls_cert": str(certificates.server_cert),
        "admin_tls_key": str(certificates.server_key),
    }
    with Server(program, **settings) as server, ticketing.sync.connect(server.url) as client:
        held = hold_long_keys(client, 1_500_000)
        address = parse_address(at(server)[1])
        target = Target(address, is_tls=is_tls, ca=certificates.ca, timeout_s=WAIT_S)
        with ThreadPoolExecutor(8) as pool:
            assert list(pool.map(fetch, [True] * 3 + [False] * 5)) == [len(held)] * 8


def test_connect_is_still_picked_after_grpc_has_failed(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    def discover_late(*arguments: Any) -> Any:
        eventually(lambda: "the caller uses gRPC" in server.log, "gRPC was tried")
        return discover(*arguments)

    discover = calls.discover
    monkeypatch.setattr(calls, "discover", discover_late)
    monkeypatch.setattr(calls, "_HEAD_START_S", 0.0)
    monkeypatch.setattr(calls, "_GRACE_S", WAIT_S)
    PYTHON_TOOL.output("drain", *at(server))
    assert server.wait() == 0
    assert server.log.count("admin_call") == 1


def test_both_servers_start_on_a_restored_backup(program: list[str], tmp_path: Path) -> None:
    backup, copy = tmp_path / "backup", str(tmp_path / "copy")
    with (
        Server(program, **ADMIN, data_dir=str(tmp_path / "first")) as server,
        ticketing.sync.connect(server.url) as client,
    ):
        held = hold_long_keys(client, 700_000)
        PYTHON_TOOL.output("snapshot", str(backup), *at(server))
        server.logs("admin_call call=take_snapshot caller=127.0.0.1:")
        for ticket in held:
            ticket.release()
    assert backup.stat().st_size > 2 * 256 * 1024, "the backup takes several chunks"
    words = ("--snapshot", str(backup), "--data-dir", copy, "--restart-grace", "1h")
    assert PYTHON_TOOL.output("restore", *words).startswith(f"restored: {len(held)} tickets")
    pauses = []
    for command in (program, PYTHON):
        with closing(Server(command, admin_listen="127.0.0.1:0", data_dir=copy)) as restored:
            restored.start()
            with ticketing.sync.connect(restored.url) as client:
                assert client.try_acquire("free") is None
            listed = PYTHON_TOOL.from_json("tickets", "--all", *at(restored))["tickets"]
            assert [int(it["token"]) for it in listed] == [ticket.token for ticket in held]
            pauses.append(PYTHON_TOOL.from_json("status", *at(restored))["grants_paused"])
            assert 0 < pauses[-1].pop("left_ms") <= 3_600_000
            assert restored.terminate() == 0
    assert pauses[0] == pauses[1]
    assert pauses[0]["reason"] == "restore"
