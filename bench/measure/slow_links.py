"""Delays the packets between nodes with TUN devices, because not every kernel has netem."""

from __future__ import annotations

import fcntl
import os
import select
import socket
import struct
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

from ticketing_conformance.cluster.network import Network

_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
_LOOK_S = 0.1


@contextmanager
def slow_links(network: Network, slots: Sequence[int], round_trip_s: float) -> Iterator[None]:
    """Give every link between these nodes a round trip, during a `with` block."""
    devices, is_over = {}, threading.Event()
    # A device takes its routes with it when it is closed.
    with ExitStack() as stack:
        for slot in slots:
            device = os.open("/dev/net/tun", os.O_RDWR)
            stack.callback(os.close, device)
            fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", b"slow", _IFF_TUN | _IFF_NO_PI))
            _ip("link", "set", "slow", "netns", network.namespace(slot), "up")
            devices[socket.inet_aton(network.addresses[slot])] = device
        thread = threading.Thread(target=_forward, args=(devices, round_trip_s / 2, is_over))
        thread.start()
        stack.callback(thread.join)
        stack.callback(is_over.set)
        for slot in slots:
            route = ("dev", "slow", "src", network.addresses[slot])
            for other in set(slots) - {slot}:
                _ip("-n", network.namespace(slot), "route", "add", network.addresses[other], *route)
        yield


def _ip(*words: str) -> None:
    subprocess.run(["ip", *words], timeout=30, check=True)


def _forward(devices: dict[bytes, int], delay_s: float, is_over: threading.Event) -> None:
    """Deliver each packet to the device of its IPv4 destination, after the delay."""
    queue: deque[tuple[float, bytes]] = deque()
    while not is_over.is_set():
        wait_s = max(0, queue[0][0] - time.monotonic()) if queue else _LOOK_S
        for device in select.select(list(devices.values()), [], [], wait_s)[0]:
            queue.append((time.monotonic() + delay_s, os.read(device, 1 << 16)))
        while queue and queue[0][0] <= time.monotonic():
            packet = queue.popleft()[1]
            if packet[0] >> 4 == 4:
                os.write(devices[packet[16:20]], packet)
