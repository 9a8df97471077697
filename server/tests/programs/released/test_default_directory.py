"""Passes a default directory between releases, whose first segments differ in size."""

from contextlib import closing

import pytest
import ticketing.sync

from tests.programs.settings.bare_servers import bare
from tools.builds import released_ticketingd


@pytest.mark.slow
@pytest.mark.parametrize("begins_old", [False, True])
def test_either_release_continues_the_log_of_the_other(program, tmp_path, begins_old):
    try:
        old = [str(released_ticketingd.build())]
    except SystemExit as missing:
        pytest.skip(str(missing))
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
