"""Gives a private network a slow link.

A relay would accept all of a client's bytes at once, and so hide what the kernel drops at an exit.
"""

import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from tools.testing.delayed_packets import delaying, tun_device

NEAR, FAR = "192.0.2.1", "192.0.2.2"
"""A server that listens on `NEAR`, or on all addresses, is a round trip away at `FAR`."""


@contextmanager
def slow_link(round_trip_s: float) -> Iterator[None]:
    """Connect `FAR` to `NEAR` during a `with` block. Use it inside `private_network`."""
    if [name for _, name in socket.if_nameindex() if name.startswith(("eth", "en"))]:
        raise RuntimeError("slow_link needs a private network, but this thread has a real one")
    with tun_device("slow") as device:
        for words in (f"address add {NEAR} peer {FAR} dev slow", "link set slow up"):
            subprocess.run(["ip", *words.split()], check=True, timeout=30)
        with delaying([device], round_trip_s / 2, lambda it: os.write(device, _reflected(it))):
            yield


def _reflected(packet: bytes) -> bytes:
    """Return an IPv4 packet with its addresses swapped, which keeps its checksums valid."""
    return packet[:12] + packet[16:20] + packet[12:16] + packet[20:]
