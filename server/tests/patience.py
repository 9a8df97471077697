"""Lets tests wait for real servers, however busy the machine is."""

from urllib.error import HTTPError

from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.testing import ServerProcess, ServerThread


def readiness(server: ServerProcess | ServerThread, path: str = "/readyz") -> str:
    """Return "ready", or the reason that /readyz gives with its status 503."""
    try:
        return server.get(path, WAIT_S).strip()
    except HTTPError as error:
        if error.code != 503:
            raise
        return error.read().decode().strip()


def wait_until_ready(*servers: ServerProcess | ServerThread, wait_s: float = WAIT_S) -> None:
    """Wait until /readyz succeeds on every server."""
    eventually(lambda: all(readiness(s) == "ready" for s in servers), "all are ready", wait_s)
