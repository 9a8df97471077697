"""Writes a server's secret and access files, and checks which secrets it accepts."""

from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from ticketing_conformance.polling import WAIT_S

from tests.programs.servers import Server

OLD, NEW = "the-old-secret-of-all", "the-new-secret-of-all"
SECRET = "what-the-clients-of-a-test-know"
A, B, OPS = "the-secret-of-team-a", "the-secret-of-team-b", "the-secret-of-operators"
SECRETS = f"a {A}\nb {B}\nops {OPS}\n"


def write_files(folder: Path, **texts: str) -> dict[str, str]:
    """Write a file for each setting, and return the settings."""
    for name, text in texts.items():
        (folder / name).write_text(text)
    return {name: str(folder / name) for name in texts}


def is_let_in(server: Server, setting: str, secret: str) -> bool:
    page, data = ("/status", None) if "token" in setting else ("/console/release", b"")
    headers = {"Authorization": f"Bearer {secret}", "Origin": server.http_url}
    try:
        urlopen(Request(server.http_url + page, data, headers), timeout=WAIT_S).close()
    except HTTPError as error:
        with error:
            return error.code != 401
    return True


def replace_file(path: Path, text: str) -> None:
    path.with_suffix(".part").write_text(text)
    path.with_suffix(".part").replace(path)
