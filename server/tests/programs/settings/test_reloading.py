"""Tests that changed secret files take effect without a signal, and what that does to clients."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually
from ticketing_server.protocol import constants_gen as c

from tests.plain_client import PlainClient
from tests.programs.secret_files import NEW, OLD, is_let_in, replace_file
from tests.programs.servers import CONSOLE, Server, gauge, running_cluster

pytestmark = pytest.mark.slow


@pytest.fixture
def path(tmp_path: Path) -> Path:
    made = tmp_path / "secrets"
    replace_file(made, f"{OLD}\n")
    return made


@pytest.fixture
def server(program: list[str], mode: dict[str, str], path: Path) -> Iterator[Server]:
    with Server(program, secret_file=str(path), **mode) as running:
        yield running


def test_only_connections_of_a_removed_secret_authenticate_again(
    server: Server, path: Path
) -> None:
    with PlainClient(server.address, OLD) as revoked:
        revoked.hold(b"key")
        replace_file(path, f"new {NEW}\nrenamed {OLD}\n")
        server.logs("names=new,renamed")
        revoked.ping()
        with PlainClient(server.address, NEW, client_id=2) as kept:
            # The name stays, but with another secret.
            replace_file(path, f"new {NEW}\ndefault {NEW}-2\n")
            assert revoked.read_frame() == (0, b"")
            kept.ping()
    with PlainClient(server.address, hello=False) as again:
        assert again.say_hello(OLD, "test", 3)[0] == c.REPLY_ERROR
    assert gauge(server, "tickets") == 1
    server.logs("secret_removed")


def test_a_broken_file_changes_nothing(server: Server, path: Path) -> None:
    with PlainClient(server.address, OLD) as client:
        replace_file(path, f"{NEW} # prod\n")
        server.logs("reload_failed what=secrets: ")
        client.ping()
    assert NEW not in server.log


@pytest.mark.parametrize("setting", ["http_token_file", "admin_secret_file"])
def test_tokens_and_admin_secrets_are_watched(program: list[str], setting: str, path: Path) -> None:
    with Server(program, **CONSOLE, **{setting: str(path)}) as server:
        assert [is_let_in(server, setting, secret) for secret in (OLD, NEW)] == [True, False]
        replace_file(path, f"{NEW}\n")
        server.logs("reloaded")
        assert [is_let_in(server, setting, secret) for secret in (OLD, NEW)] == [False, True]


def test_nodes_authenticate_again_if_the_cluster_secret_is_replaced(
    program: list[str], path: Path
) -> None:
    with running_cluster(program, cluster_secret_file=str(path)) as cluster:
        cluster.leader(unanimous=True)
        before = [len(node.log) for node in cluster.nodes]
        replace_file(path, f"{NEW}\n")

        def logged() -> list[str]:
            return [node.log[at:] for node, at in zip(cluster.nodes, before, strict=True)]

        eventually(lambda: all("reloaded what=peers" in log for log in logged()), "no reload")
        eventually(lambda: "its secret was removed" in "".join(logged()), "no connection ended")
        cluster.leader(unanimous=True)
