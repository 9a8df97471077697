"""Delays the packets of a private network, with a TUN device because not every kernel has netem.

A relay would accept all of a client's bytes at once, and so hide what the kernel drops at an exit.
"""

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
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

NEAR, FAR = "192.0.2.1", "192.0.2.2"
"""A server that listens on `NEAR`, or on all addresses, is a round trip away at `FAR`."""
_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
_LOOK_S = 0.1


@contextmanager
def slow_link(round_trip_s: float) -> Iterator[None]:
    """Connect `FAR` to `NEAR` during a `with` block. Use it inside `private_network`."""
    if [name for _, name in socket.if_nameindex() if name.startswith(("eth", "en"))]:
        raise RuntimeError("slow_link needs a private network, but this thread has a real one")
    is_over = threading.Event()
    with ExitStack() as stack:
        device = os.open("/dev/net/tun", os.O_RDWR)
        stack.callback(os.close, device)
        fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", b"slow", _IFF_TUN | _IFF_NO_PI))
        for words in (f"address add {NEAR} peer {FAR} dev slow", "link set slow up"):
            subprocess.run(["ip", *words.split()], check=True, timeout=30)
        thread = threading.Thread(target=_reflect, args=(device, round_trip_s / 2, is_over))
        thread.start()
        stack.callback(thread.join)
        stack.callback(is_over.set)
        yield


def _reflect(device: int, delay_s: float, is_over: threading.Event) -> None:
    """Return each IPv4 packet with its addresses swapped, which keeps its checksums valid."""
    queue: deque[tuple[float, bytes]] = deque()
    while not is_over.is_set():
        wait_s = max(0, queue[0][0] - time.monotonic()) if queue else _LOOK_S
        if select.select([device], [], [], wait_s)[0]:
            queue.append((time.monotonic() + delay_s, os.read(device, 1 << 16)))
        while queue and queue[0][0] <= time.monotonic():
            packet = queue.popleft()[1]
            if packet[0] >> 4 == 4:
                os.write(device, packet[:12] + packet[16:20] + packet[12:16] + packet[20:])
