"""Traffic that clients send to the nodes of an in-memory cluster."""

from ticketing_spec.codec import encode

from tests.cluster.node_network import Host, Network, granted
from tests.dispatcher.dispatcher_driver import SPEC


def acquire_frame(key: bytes, request_id: int = 1, wait_ms: int = 0) -> bytes:
    """Return a request to hold a key for a minute."""
    fields = {"request_id": request_id, "wait_ms": wait_ms, "lease_ms": 60_000, "key": key}
    return encode(SPEC, "client", "acquire", fields)


def acquire_keys(network: Network, host: Host, clients: int, first_client: int = 1) -> int:
    """Connect new clients that each acquire a key, and return the last token.

    Every second client then releases its key.
    """
    token = 0
    for number in range(clients):
        client = first_client + number
        peered, _ = host.welcome(client=client)
        key = b"key %d" % client
        host.request(peered, "acquire", request_id=1, wait_ms=0, lease_ms=300_000, key=key)
        network.settle()
        token = granted(peered.take())
        if number % 2:
            host.request(peered, "release", request_id=2, token=token, key=key)
            network.settle()
    return token


def connect_and_leave(host: Host, times: int, gap_ns: int, first_hello: int = 1) -> None:
    """Let one client connect again and again, and leave after each welcome."""
    for number in range(first_hello, first_hello + times):
        peered, _ = host.welcome(client=7, connection=number)
        host.node.serving.close(peered.number)
        host.network.run(gap_ns)
