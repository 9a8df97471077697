"""A cluster in which a test's clients behave as if they couldn't reach the leader."""

import ssl
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from ticketing_conformance.polling import eventually
from ticketing_server.cluster.redirects import STUCK_RETURNS
from ticketing_server.protocol import constants_gen as c
from ticketing_server.testing import Certificates, make_certificates

from tests.plain_client import PlainClient
from tests.programs.flood import CLIENT_IDS
from tests.programs.servers import CONSOLE, Cluster, Server, gauge

SECRET = "0123456789abcdef0123456789abcdef"
SLOT_AT = 9
"""The offset of the slot in a greeting."""


def client_tls(files: Certificates, trusted: Path | None = None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=trusted or files.ca)
    context.load_cert_chain(files.client_cert, files.client_key)
    return context


class Relayed:
    """Three running nodes. The last one follows, and has `own` settings instead of `others`."""

    def __init__(
        self,
        program: list[str],
        stack: ExitStack,
        folder: Path,
        tls: Sequence[str] = (),
        own: dict | None = None,
        others: dict | None = None,
        secret: str = SECRET,
        **settings,
    ) -> None:
        """`tls` lists the ports that have TLS: `clients`, `peers`, or both."""
        self._stack, self.secret, self.tls = stack, secret, None
        self.files = files = make_certificates(folder)
        if "clients" in tls:
            settings |= {"tls_cert": str(files.server_cert), "tls_key": str(files.server_key)}
            self.tls = client_tls(files)
        if "peers" in tls:
            settings |= {"peer_tls_cert": str(files.server_cert), "peer_tls_ca": str(files.ca)}
            settings |= {"peer_tls_key": str(files.server_key)}
        given = "" if "secret_file" in settings else secret
        settings = CONSOLE | {"keepalive": "1h"} | settings
        self.cluster = cluster = stack.enter_context(Cluster(program, folder, 3, given, **settings))
        for slot in range(3):
            cluster.nodes[slot].close()
            cluster.nodes[slot] = cluster.node(slot, **(own if slot == 2 else others) or {})
        cluster.start()
        self.follower = cluster.nodes[2]
        while cluster.leading() is self.follower:
            cluster.stop(2)
            cluster.leading()
            cluster.launch(2, **own or {})
            self.follower = cluster.nodes[2]
        self.leader = cluster.leading()

    @property
    def relays(self) -> float:
        return gauge(self.follower, "relayed_connections")

    def open(self, node: Server | None = None) -> PlainClient:
        """Connect to the follower or another node, and read the greeting."""
        client = PlainClient((node or self.follower).address, tls=self.tls, hello=False)
        return self._stack.enter_context(client)

    def visit(self, times: int = STUCK_RETURNS + 2) -> bool:
        """Let a client come back to the follower. Return whether the leader ever greets it."""
        client_id = next(CLIENT_IDS)
        for number in range(1, times + 1):
            with self.open() as client:
                if client.greeting[SLOT_AT] != 2:
                    return True
                client.say_hello(self.secret, "visitor", client_id, number)
        return False

    def connect(self, label: str = "far;python/0") -> PlainClient:
        """Return a new client that the leader has welcomed through the follower."""
        while (client := self.open()).greeting[SLOT_AT] == 2:
            client.close()
            eventually(self.visit, "the follower relays")
        assert client.say_hello(self.secret, label, next(CLIENT_IDS))[0] == c.REPLY_WELCOME
        return client

    def expect_no_relay(self) -> None:
        assert not self.visit(2 * STUCK_RETURNS)
        assert not self.follower.logged("client_relayed|relay_failed")
        assert not self.leader.logged("peer_refused|peer_bad_frame")


def wait_until_closed(client: PlainClient) -> None:
    """Wait for the end of a connection, and skip its last frames."""
    try:
        while client.read(1 << 16):
            pass
    except ConnectionError, ssl.SSLError:
        pass
