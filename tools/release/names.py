"""Collects the names that scripts and dashboards depend on, from the importable version.

It uses only public entry points, so that it runs with the released code too.
"""

import contextlib
import io
import json
import re
import tempfile
import urllib.error
from collections.abc import Callable, Iterator
from importlib.metadata import entry_points
from pathlib import Path

import ticketing
import ticketing_server
from ticketing_server.settings.table import SETTINGS
from ticketing_server.testing import ServerThread, make_certificates

from tools.release.json_fields import fields_of, json_fields
from tools.release.log_events import log_events

ROUTES = (
    "/",
    "/metrics",
    "/healthz",
    "/readyz",
    "/status",
    "/console/overview",
    "/console/keys",
    "/console/key",
    "/console/release",
    "/console/transfer",
    "/console/drain",
)
"""The released routes. A GET never triggers an action."""


def collect() -> dict[str, list[str]]:
    """Return the sorted names of each kind."""
    found = {
        "flags": set(_flags()),
        "variables": set(_variables()),
        **_served(),
        "log events": set(log_events()),
        "json fields": json_fields(),
    }
    return {kind: sorted(names) for kind, names in found.items()}


def _flags() -> Iterator[str]:
    for name in ("ticketing-server", "ticketing-admin", "ticketing"):
        main = next(iter(entry_points(group="console_scripts", name=name))).load()
        commands = re.findall(r"^    ([a-z][a-z-]+)(?:  |$)", _help(main), re.MULTILINE)
        for command in ["", *(["certificates"] if name == "ticketing-server" else commands)]:
            for flag in re.findall(
                r"^  (?:-\w(?: \S+)?, )?(--[\w-]+)", _help(main, command), re.MULTILINE
            ):
                yield " ".join(filter(None, (name, command, flag)))


def _help(main: Callable[[list[str]], int], command: str = "") -> str:
    with contextlib.redirect_stdout(io.StringIO()) as text, contextlib.suppress(SystemExit):
        main([*command.split(), "--help"])
    return text.getvalue()


def _variables() -> Iterator[str]:
    yield from (f"ticketing_server {setting.env}" for setting in SETTINGS)
    for package in (ticketing_server, ticketing):
        for path in Path(package.__path__[0]).rglob("*.py"):
            for name in re.findall(r'"(TICKETING_[A-Z_]+)"', path.read_text(encoding="utf-8")):
                yield f"{package.__name__} {name}"


def _served() -> dict[str, set[str]]:
    with tempfile.TemporaryDirectory() as folder:
        files = make_certificates(Path(folder))
        tls = {"tls_cert": str(files.server_cert), "tls_key": str(files.server_key)}
        with ServerThread(data_dir=f"{folder}/data", **tls) as server:
            metrics = re.findall(r"^# TYPE (ticketing_.*)$", server.get("/metrics"), re.MULTILINE)
            return {
                "metrics": set(metrics),
                "routes": {route for route in ROUTES if _exists(server, route)},
                "status fields": set(fields_of(json.loads(server.get("/status")))),
            }


def _exists(server: ServerThread, route: str) -> bool:
    try:
        server.get(route)
    except urllib.error.HTTPError as error:
        with error:
            return error.code != 404
    return True
