"""Runs `ticketing-admin` against ticketingd in both modes, mostly with the reference's tests."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import ticketing.sync
from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli import calls
from ticketing_server.admin.cli.errors import REFUSED
from ticketing_server.admin.cli.target import Target
from ticketing_server.cluster import snapshot_file
from ticketing_server.protocol.constants_gen import KEY_BYTES_MAX, SET_KEYS_MAX, WAIT_MS_FOREVER
from ticketing_server.settings.addresses import parse_address
from ticketing_server.testing import Certificates, ServerProcess

from tests.patience import WAIT_S, eventually, wait_until_ready
from tests.programs.admin import test_backups as durable
from tests.programs.admin import test_online as cli
from tests.programs.admin import test_release_prefix as prefix
from tests.programs.admin import test_several_holders as holders
from tests.programs.admin.admin_daemon import Daemon
from tests.programs.admin.test_online import Capture, output, refusal

pytestmark = pytest.mark.slow

certificates, tokens = cli.certificates, holders.tokens
test_lists = cli.test_lists_page_filter_and_line_up
test_pages = cli.test_a_limit_over_a_page_is_fetched_page_by_page
test_force_release = cli.test_force_release_shows_whose_it_was
test_transfer = cli.test_what_a_server_can_t_do_is_one_line
test_drain = cli.test_drain_ends_the_server
test_wrong_addresses = cli.test_nobody_there_and_somebody_else
test_keys_and_reasons = cli.test_keys_and_reasons_are_shown_as_text
test_secrets = cli.test_secrets_from_file_and_environment
test_tls = cli.test_tls_with_and_without_a_certificate_of_its_own
test_untidy_files = cli.test_both_ends_use_every_certificate_of_an_untidy_file
test_release_prefix = prefix.test_only_yes_releases_the_tickets_under_the_prefix
test_release_prefix_skips = prefix.test_a_ticket_that_has_ended_meanwhile_is_skipped
test_pages_of_holders = holders.test_pages_list_every_holder_once
test_limits = holders.test_the_command_shows_limits_only_for_shared_keys


@pytest.fixture(autouse=True)
def _ticketingd(program: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (cli.ADMIN_ADDRESS_ENV, cli.ADMIN_SECRET_ENV, cli.SECRET_FILE_ENV):
        monkeypatch.delenv(name, raising=False)
    for module in (cli, durable):
        monkeypatch.setattr(module, "ServerThread", partial(Daemon, program))


@pytest.fixture(params=["memory", "durable"])
def settings(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> dict[str, str]:
    if request.param == "memory":
        return {"keepalive": "1h"}
    monkeypatch.setattr(cli, "STATE", r"durable: alone, term \d+, index \d+, cluster time \d+ms\n")
    return {"keepalive": "1h", "data_dir": str(tmp_path / "data")}


@pytest.fixture
def server(
    program: str, settings: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> Iterator[Daemon]:
    with Daemon(program, **settings) as running:
        wait_until_ready(running)
        monkeypatch.setenv(cli.ADMIN_ADDRESS_ENV, running.at[1])
        yield running


def from_json(capsys: Capture, server: ServerProcess, *words: str) -> Any:
    return json.loads(output(capsys, *words, "--json", *durable.at(server)))


def test_both_servers_give_the_same_answers(
    server: Daemon, settings: dict[str, str], capsys: Capture, tmp_path: Path
) -> None:
    def answers(server: ServerProcess) -> list[str]:
        at, odd = durable.at(server), " it's \\x41\n\u202e é "
        with (
            ticketing.sync.connect(server.url, name="holder") as client,
            holders.PlainClient(server.address, version=5) as waiter,
        ):
            held = [client.acquire("pool", limit=2) for _ in range(2)] + [client.acquire(odd)]
            waiter.acquire(b"pool", wait_ms=WAIT_MS_FOREVER)
            eventually(lambda: from_json(capsys, server, "waiters")["waiters"], "it waits")
            status = from_json(capsys, server, "status")
            said = [output(capsys, name, "--json", *at) for name in ("tickets", "waiters")]
            said.append(output(capsys, "waiters", "--key", "pool", "--json", *at))
            said.append(output(capsys, "waiters", "--key", "other", "--json", *at))
            for key, token in (("pool", 0), ("pool", 1), (odd.replace("\\", r"\x5c"), 1)):
                said.append(refusal(capsys, REFUSED, "force-release", key, str(token), *at))
            said.append(refusal(capsys, REFUSED, "force-release", r"\xff\x00", "1", *at))
            said.append(output(capsys, "force-release", "pool", str(held[1].token), "--json", *at))
        varying = r'"(\w+_(ms|us|id)|owner|client|name|peer|engine|index|commit_index|checksum'
        varying += r'|fingerprint)": ("[^"]+"|[\d.]+)|\d{16,}|127.0.0.1:\d+'
        return [re.sub(varying, r"\1", text) for text in (json.dumps(status), *said)]

    if "data_dir" in settings:
        settings = settings | {"data_dir": str(tmp_path / "reference")}
    with ServerProcess(admin_listen="127.0.0.1:0", **settings) as reference:
        assert answers(server) == answers(reference)
    assert "admin_denied" not in server.log


def test_a_detached_waiter_is_listed_under_its_key(program: str, capsys: Capture) -> None:
    with (
        Daemon(program, reattach_grace="1m") as server,
        ticketing.sync.connect(server.url) as client,
        client.acquire_set(["a", "b"]),
    ):
        with holders.PlainClient(server.address, version=5) as waiter:
            for key in (b"a", b"b"):
                waiter.acquire(key, wait_ms=WAIT_MS_FOREVER)
            waiter.ping()
        eventually(lambda: server.counters().waiters_detached == 2, "both are detached")
        (listed,) = from_json(capsys, server, "waiters", "--key", "b")["waiters"]
        assert (listed["state"], listed["keys"], listed["peer"]) == ("detached", ["b"], "")


def test_drain_is_a_graceful_shutdown(server: Daemon, capsys: Capture) -> None:
    with ticketing.sync.connect(server.url) as client:
        client.acquire("key").release()
        output(capsys, "drain", "--reason", "moving")
        assert server.wait() == 0
    events = r"admin_call call=drain caller=127.0.0.1:\d+ reason=moving\n.* draining\n.* stopped\n"
    assert re.search(events, server.log, re.DOTALL)


def test_memory_mode_has_no_backups(program: str, capsys: Capture, tmp_path: Path) -> None:
    with Daemon(program) as server:
        cli.test_a_snapshot_that_fails_leaves_no_file(server, capsys, tmp_path)


def test_backups_of_an_empty_table(tmp_path: Path, capsys: Capture) -> None:
    durable.TestDurable().test_without_a_choice_the_longest_lease_is_waited_out(tmp_path, capsys)


def fill(client: ticketing.sync.Client, key_bytes: int) -> list[Any]:
    """Acquire tickets whose keys have about this many bytes in all."""
    return [
        client.acquire_set(
            [f"{number}/{place}".ljust(KEY_BYTES_MAX, "k") for place in range(SET_KEYS_MAX)],
            lease=10 * WAIT_S,
        )
        for number in range(key_bytes // (SET_KEYS_MAX * KEY_BYTES_MAX))
    ]


@pytest.mark.parametrize("is_tls", [False, True])
def test_large_answers_wait_for_their_turn_and_for_room_in_the_socket(
    program: str, tmp_path_factory: pytest.TempPathFactory, certificates: Certificates, is_tls: bool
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
    with Daemon(program, **settings) as server, ticketing.sync.connect(server.url) as client:
        held = fill(client, 1_500_000)
        address = parse_address(server.at[1])
        target = Target(address, is_tls=is_tls, ca=certificates.ca, timeout_s=WAIT_S)
        with ThreadPoolExecutor(8) as pool:
            assert list(pool.map(fetch, [True] * 3 + [False] * 5)) == [len(held)] * 8


def test_connect_is_still_picked_after_grpc_has_failed(
    server: Daemon, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def discover_late(*arguments: Any) -> Any:
        eventually(lambda: "the caller uses gRPC" in server.log, "gRPC was tried")
        return discover(*arguments)

    discover = calls.discover
    monkeypatch.setattr(calls, "discover", discover_late)
    monkeypatch.setattr(calls, "_HEAD_START_S", 0.0)
    monkeypatch.setattr(calls, "_GRACE_S", WAIT_S)
    output(capsys, "drain")
    assert server.wait() == 0
    assert server.log.count("admin_call") == 1


def test_both_servers_start_on_a_restored_backup(
    program: str, capsys: Capture, tmp_path: Path
) -> None:
    backup, copy = tmp_path / "backup", str(tmp_path / "copy")
    with (
        Daemon(program, data_dir=str(tmp_path / "first")) as server,
        ticketing.sync.connect(server.url) as client,
    ):
        held = fill(client, 700_000)
        output(capsys, "snapshot", str(backup), *server.at)
        assert "admin_call call=take_snapshot caller=127.0.0.1:" in "".join(server.log_lines)
        for ticket in held:
            ticket.release()
    assert backup.stat().st_size > 2 * 256 * 1024, "the backup takes several chunks"
    words = ("--snapshot", str(backup), "--data-dir", copy, "--restart-grace", "1h")
    assert output(capsys, "restore", *words).startswith(f"restored: {len(held)} tickets")
    pauses = []
    for command in ([program], ServerProcess.command()):
        with closing(ServerProcess(admin_listen="127.0.0.1:0", data_dir=copy)) as restored:
            restored.program = command
            restored.start()
            with ticketing.sync.connect(restored.url) as client:
                assert client.try_acquire("free") is None
            listed = from_json(capsys, restored, "tickets", "--all")["tickets"]
            assert [int(it["token"]) for it in listed] == [ticket.token for ticket in held]
            pauses.append(from_json(capsys, restored, "status")["grants_paused"])
            assert 0 < pauses[-1].pop("left_ms") <= 3_600_000
            assert restored.terminate() == 0
    assert pauses[0] == pauses[1]
    assert pauses[0]["reason"] == "restore"
