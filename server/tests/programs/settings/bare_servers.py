"""Starts servers with the default data directory, and finds their notes in /tmp."""

from pathlib import Path

from ticketing_server.testing import free_ports

from tests.programs.servers import Server

UNSET = dict.fromkeys(("TICKETING_DATA_DIR", "TICKETING_RESTART_GRACE", "TICKETING_MAX_LEASE"), "")


def notes_at(address: str) -> list[Path]:
    return list(Path("/tmp").glob(f".ticketing-note,{address.rpartition(':')[2]}.*"))


def unused_address() -> str:
    """Return a free address at which no other test's server has left a note."""
    addresses = (f"127.0.0.1:{port}" for port in free_ports(5))
    return next(address for address in addresses if not notes_at(address))


def bare(program: list[str], home: Path, **settings: str) -> Server:
    home.mkdir(exist_ok=True)
    env = UNSET | {"HOME": str(home), "STATE_DIRECTORY": ""}
    return Server(program, env=env, **{"listen": unused_address()} | settings)
