"""Upgrades a server whose directory the last release has chosen, as the changelog says."""

from contextlib import closing

import pytest
import ticketing.sync

from tests.programs.servers import PYTHON, released_server
from tests.programs.settings.bare_servers import bare, unused_address

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("is_unix", [False, True])
def test_a_bare_server_keeps_its_tickets_once_its_directory_is_named(
    program, request, tmp_path_factory, is_unix
):
    old = released_server() if program == PYTHON else request.getfixturevalue("old")
    home = tmp_path_factory.mktemp("home")
    address = f"unix:{home}/s" if is_unix else unused_address()
    port = address.rpartition(":")[2]
    data = f"{home}/s.data" if is_unix else f"{home}/.local/state/ticketing/{port}"

    def check_files(**settings):
        with closing(bare(program, home, listen=address, **settings)) as check:
            check.arguments = ["--check-files"]
            check.begin()
            return check.wait(), check.log

    with (
        bare(old, home, listen=address) as server,
        ticketing.sync.connect(server.url) as holder,
    ):
        tickets = [holder.acquire(key) for key in "abc"]
        assert server.logs(" data is in ").endswith(f" {data}\n")
        code, said = check_files()
        assert (code, "must name a directory" in said) == (2, True), said
        code, said = check_files(data_dir=data, secret_file=f"{home}/mistyped")
        assert (code, "mistyped" in said) == (2, True), said
        code, said = check_files(data_dir=data)
        assert (code, "accepts its settings" in said) == (0, True), said

        assert server.terminate() == 0
        server.program, server.arguments = program, [f"--data-dir={data}"]
        server.start()
        with ticketing.sync.connect(server.url) as other:
            assert [key for key in "abc" if other.try_acquire(key)] == []
            with other.try_acquire("free") as free:
                assert free.token > tickets[-1].token
        for ticket in tickets:
            ticket.extend()

        assert server.terminate() == 0
        server.program = old
        server.start()
        with ticketing.sync.connect(server.url) as other:
            assert [key for key in "abc" if other.try_acquire(key)] == []
