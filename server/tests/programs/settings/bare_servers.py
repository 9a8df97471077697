"""Starts servers on a fixed address, without the defaults that test servers get."""

from pathlib import Path

from ticketing_server.testing import free_ports

from tests.programs.servers import Server

UNSET = dict.fromkeys(("TICKETING_DATA_DIR", "TICKETING_RESTART_GRACE", "TICKETING_MAX_LEASE"), "")


def unused_address() -> str:
    return f"127.0.0.1:{free_ports(1)[0]}"


def bare(program: list[str], home: Path, **settings: str) -> Server:
    env = UNSET | {"HOME": str(home), "STATE_DIRECTORY": ""}
    return Server(program, env=env, **{"listen": unused_address()} | settings)
