"""Passes a default directory between the last release and today's servers."""

from contextlib import closing

import pytest
import ticketing.sync

from tests.programs.settings.bare_servers import bare, unused_address

pytestmark = pytest.mark.slow


def test_a_server_without_systemd_is_upgraded_as_the_manual_says(program, old, tmp_path):
    address = unused_address()

    def check_files(**settings):
        with closing(bare(program, tmp_path, listen=address, **settings)) as check:
            check.arguments = ["--check-files"]
            check.begin()
            return check.wait(), check.log

    with (
        bare(old, tmp_path, listen=address) as server,
        ticketing.sync.connect(server.url) as holder,
        holder.acquire("held") as ticket,
    ):
        code, said = check_files(secret_file=f"{tmp_path}/mistyped")
        assert (code, "mistyped" in said) == (2, True), said
        code, said = check_files()
        assert (code, "accepts its settings" in said) == (0, True), said

        assert server.terminate() == 0
        server.program = program
        server.start()
        with ticketing.sync.connect(server.url) as other:
            assert other.try_acquire("held") is None
            with other.try_acquire("free") as free:
                assert free.token > ticket.token
        ticket.extend()


@pytest.mark.parametrize("begins_old", [False, True])
def test_either_release_continues_the_log_of_the_other(program, old, tmp_path, begins_old):
    """Their first segments differ in size."""
    server = bare(program, tmp_path)
    held: list[str] = []
    tokens = [0]
    with closing(server):
        for turn in range(4):
            server.program = old if turn % 2 != begins_old else program
            server.start()
            with ticketing.sync.connect(server.url, lease=600.0) as client:
                assert [key for key in held if client.try_acquire(key)] == []
                # The first turn alone fills more than a small segment.
                for number in range(50):
                    ticket = client.acquire(key := f"{turn}/{number}")
                    tokens.append(ticket.token)
                    if number % 10:
                        ticket.release()
                    else:
                        ticket.hand_over()
                        held.append(key)
            server.kill()
    assert tokens == sorted(set(tokens))
    assert not server.logged("other_data")
    sizes = [path.stat().st_size for path in tmp_path.rglob("wal-*")]
    assert min(sizes) == (4 << 20 if begins_old else 256 << 10)
    assert begins_old or len(sizes) > 1
