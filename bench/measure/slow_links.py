"""Delays the packets between nodes."""

import os
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

from ticketing_conformance.cluster.network import Network

from tools.testing.delayed_packets import delaying, tun_device


@contextmanager
def slow_links(network: Network, slots: Sequence[int], round_trip_s: float) -> Iterator[None]:
    """Give every link between these nodes a round trip, during a `with` block."""
    devices: dict[bytes, int] = {}

    def deliver(packet: bytes) -> None:
        destination = packet[16:20]
        os.write(devices[destination], packet)

    with ExitStack() as stack:
        for slot in slots:
            device = stack.enter_context(tun_device("slow"))
            _ip("link", "set", "slow", "netns", network.namespace(slot), "up")
            devices[socket.inet_aton(network.addresses[slot])] = device
        stack.enter_context(delaying(list(devices.values()), round_trip_s / 2, deliver))
        for slot in slots:
            route = ("dev", "slow", "src", network.addresses[slot])
            for other in set(slots) - {slot}:
                _ip("-n", network.namespace(slot), "route", "add", network.addresses[other], *route)
        yield


def _ip(*words: str) -> None:
    subprocess.run(["ip", *words], timeout=30, check=True)
