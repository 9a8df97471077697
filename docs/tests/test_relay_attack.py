"""Checks what a relay without the secret can learn, and that the documentation says so."""

from pathlib import Path

import pytest
import ticketing
from ticketing_conformance.peers.certificates import certificates
from ticketing_conformance.peers.proxy import Proxy
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.testing import ServerThread

ROOT = Path(__file__).parents[2]
SECRET = "a secret that the relay never gets"
KEY = "payroll/confidential"
WAIT_SECONDS = 30.0 * TIME_SCALE


def acquire_through_relay(server: ServerThread, *, tls: bool) -> bytes:
    """Acquire `KEY` through a relay, and return all the bytes that the relay saw."""
    options = ticketing.TlsOptions(ca_file=certificates()["ca"]) if tls else None
    relay = Proxy(("127.0.0.1", int(server.address[1])), framed=False)
    url = f"{'ticketings' if tls else 'ticketing'}://{relay.address}"
    try:
        with ticketing.sync.connect(url, secret=SECRET, tls=options) as client:
            client.acquire(KEY, wait_timeout=WAIT_SECONDS).release()
    finally:
        relay.stop()
    return b"".join(each.up.data + each.down.data for each in relay.connections)


def tls_server(cert: str, private_key: str) -> ServerThread:
    files = certificates()
    return ServerThread(SECRET, tls_cert=str(files[cert]), tls_key=str(files[private_key]))


@pytest.mark.parametrize(
    ("document", "warning", "remedy"),
    [
        ("SECURITY.md", "relays the handshake to the real server passes", "Only TLS prevents"),
        ("spec/PROTOCOL.md", "can relay the handshake to the real server", "use TLS"),
    ],
)
def test_relay_reads_keys_without_tls(document: str, warning: str, remedy: str) -> None:
    """As long as the attack works, the documentation must warn about it."""
    with ServerThread(SECRET) as server:
        seen = acquire_through_relay(server, tls=False)
    assert KEY.encode() in seen
    assert SECRET.encode() not in seen

    text = " ".join((ROOT / document).read_text(encoding="utf-8").replace("*", "").split())
    assert warning in text, f"a relay can read keys, but {document} does not say so"
    assert remedy in text.partition(warning)[2], f"{document} must name TLS as the remedy"


def test_relay_cannot_read_keys_with_tls() -> None:
    with tls_server("cert", "key") as server:
        seen = acquire_through_relay(server, tls=True)
    assert seen
    assert KEY.encode() not in seen


@pytest.mark.parametrize("name", ["other", "other_host"])
def test_impostor_cannot_terminate_tls(name: str) -> None:
    """The client rejects a certificate from another authority or for another host.

    The impostor has the secret here, because relaying would give it a valid proof anyway.
    """
    with (
        tls_server(f"{name}_cert", f"{name}_key") as impostor,
        pytest.raises(ticketing.ConnectionFailedError, match="not trusted"),
    ):
        acquire_through_relay(impostor, tls=True)
