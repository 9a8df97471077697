"""Reuses idle servers across test cases to save start-up time."""

from collections.abc import Mapping, Sequence

from ticketing_server.testing import ServerBroken

from ticketing_conformance.peers.real_server import RealServer

POOLED_FLAGS_MAX = 3
type _Key = tuple[tuple[str, ...], tuple[tuple[str, str], ...], str]


class ServerPool:
    """A per-process pool of idle servers. Only servers on ephemeral ports are reused.

    `program` is the command that starts the server under test. It defaults to the installed server.
    If `leader` is set, clusters mix that program with the installed server (see `Plan.leader`).
    """

    def __init__(self, program: Sequence[str] | None = None, leader: str = "") -> None:
        self.program = program
        self.leader = leader
        self._idle: dict[_Key, RealServer] = {}
        self._keys: dict[int, _Key] = {}

    def take(self, flags: Sequence[str], environment: Mapping[str, str], listen: str) -> RealServer:
        """Return an idle server with these settings, or start one if there is none."""
        key = (tuple(flags), tuple(sorted(environment.items())), listen)
        server = self._idle.pop(key, None)
        if server is not None and server.alive:
            return server
        server = RealServer(flags, environment, self.program, listen=listen)
        server.start()
        # Don't reuse a server that has a data directory, because each test case has its own
        # directory.
        if listen.endswith(":0") and not any(flag.startswith("--data-dir") for flag in flags):
            self._keys[id(server)] = key
        return server

    def give_back(self, server: RealServer) -> None:
        """Return a server to the pool, or close it if it still has tickets or waiters.

        Raises ServerBroken if the server has crashed.
        """
        crash = server.crash()
        key = self._keys.get(id(server))
        fit = key is not None and server.alive and key not in self._idle
        try:
            fit = fit and server.holdings() == (0, 0)
        except OSError:
            fit = False
        if fit and key is not None:
            self._idle[key] = server
        else:
            self._discard(server)
        # Drop the server that has been idle longest, so that the usual settings stay in the pool.
        if len(self._idle) > POOLED_FLAGS_MAX:
            self._discard(self._idle.pop(next(iter(self._idle))))
        if crash:
            raise ServerBroken(crash)

    def _discard(self, server: RealServer) -> None:
        self._keys.pop(id(server), None)
        server.close()

    def close(self) -> None:
        """Close all idle servers."""
        while self._idle:
            self._idle.popitem()[1].close()
