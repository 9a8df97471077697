"""Calls the console's HTTP API without a browser."""

import json
from http.client import HTTPConnection
from typing import Any
from urllib.parse import urlencode, urlsplit
from urllib.request import urlopen

from ticketing_conformance.polling import WAIT_S

from tests.programs.servers import Server

SECRET = "secret-of-the-operators"


def post(
    server: Server, name: str, secret: str = SECRET, origin: str | None = None, **query: Any
) -> tuple[int, str]:
    """Request an action as the console does, and return the response's status and body."""
    host = urlsplit(server.http_url).netloc
    headers = {"Authorization": f"Bearer {secret}", "Origin": origin or f"http://{host}"}
    connection = HTTPConnection(host, timeout=WAIT_S)
    connection.request("POST", f"/console/{name}?{urlencode(query)}", headers=headers)
    answer = connection.getresponse()
    text = answer.read().decode().strip()
    connection.close()
    return answer.status, text


def get(server: Server, name: str, **query: Any) -> dict[str, Any]:
    url = f"{server.http_url}/console/{name}?{urlencode(query)}"
    with urlopen(url, timeout=WAIT_S) as answer:
        found: dict[str, Any] = json.load(answer)
    return found


def masked(value: Any, *names: str) -> Any:
    """Return JSON in which only the types remain of the times and of the named fields."""
    if isinstance(value, list):
        return [masked(item, *names) for item in value]
    if not isinstance(value, dict):
        return value
    return {
        name: type(item) if name in names or name.endswith("_s") else masked(item, *names)
        for name, item in value.items()
    }
