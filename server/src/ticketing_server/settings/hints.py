"""Builds the commands that messages suggest, so that they work as printed.

The environment's scripts may not be on the PATH, and the project's own packages aren't in any
registry. A hint therefore uses full paths if necessary, and installs those packages from source.
"""

import json
import os
import shlex
import shutil
import sys
import sysconfig
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import unquote, urlsplit

_DISTRIBUTION = "ticketing-server"
_MODULES = {
    "ticketing-server": "ticketing_server",
    "ticketing-admin": "ticketing_server.admin",
    "ticketing": "ticketing._cli",
}


def program(name: str = "ticketing-server") -> str:
    """Return the shell words that start `ticketing-server`, `ticketing-admin` or `ticketing`."""
    script = Path(sysconfig.get_path("scripts"), name)
    if not script.is_file():
        return shlex.join([sys.executable, "-m", _MODULES[name]])
    found = shutil.which(name)
    return name if found and os.path.samefile(found, script) else shlex.quote(str(script))


def client() -> str | None:
    """Return the shell words that start `ticketing`, or None if this machine has no copy."""
    if find_spec("ticketing") is not None:
        return program("ticketing")
    # The client has no dependencies, so it also runs from its source.
    source = _in_clone("clients/python/src")
    if source is None:
        return None
    words = shlex.join([sys.executable, "-m", _MODULES["ticketing"]])
    return f"PYTHONPATH={shlex.quote(str(source))} {words}"


def install_extra(extra: str) -> str:
    """Return the command that installs the dependencies of one of the server's extras."""
    from importlib.metadata import requires

    parts = (line.partition(";") for line in requires(_DISTRIBUTION) or ())
    return _pip_install(*(name.strip() for name, _, marker in parts if f"'{extra}'" in marker))


def install_compiled_table() -> str:
    """Return advice on how to install the compiled lock table, on one line."""
    source = _in_clone("server/engine")
    if source is None:
        return "use pip and Rust to install the folder server/engine of Ticketing's repository"
    first = "" if shutil.which("cargo") else "install Rust, then "
    return f"{first}try: {_pip_install(str(source))}"


def _pip_install(*requirements: str) -> str:
    python = shlex.quote(sys.executable)
    # Environments that uv or `venv --without-pip` created have no pip.
    first = "" if find_spec("pip") is not None else f"{python} -m ensurepip && "
    return f"{first}{python} -m pip install {shlex.join(requirements)}"


def _in_clone(folder: str) -> Path | None:
    """Return a folder of the clone from which the server was installed, if it still exists."""
    from importlib.metadata import PackageNotFoundError, distribution

    try:
        origin = json.loads(distribution(_DISTRIBUTION).read_text("direct_url.json") or "{}")
    except PackageNotFoundError:
        return None
    if "dir_info" not in origin:
        return None
    path = Path(unquote(urlsplit(origin["url"]).path)).parent / folder
    # Unlike `Path.is_dir`, this doesn't raise if the server's user may not enter the clone.
    return path if os.path.isdir(path) else None
