"""Delays packets with TUN devices, because not every kernel has netem."""

import fcntl
import os
import select
import struct
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
_LOOK_S = 0.1


@contextmanager
def tun_device(name: str) -> Iterator[int]:
    """Give the descriptor of a new device. The device and its routes end with the block."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    try:
        request = struct.pack("16sH22x", name.encode(), _IFF_TUN | _IFF_NO_PI)
        fcntl.ioctl(device, _TUNSETIFF, request)
        yield device
    finally:
        os.close(device)


@contextmanager
def delaying(
    devices: Sequence[int], delay_s: float, deliver: Callable[[bytes], object]
) -> Iterator[None]:
    """Pass each IPv4 packet of the devices to `deliver` after the delay, during a `with` block."""
    is_over = threading.Event()

    def forward() -> None:
        queue: deque[tuple[float, bytes]] = deque()
        while not is_over.is_set():
            wait_s = max(0, queue[0][0] - time.monotonic()) if queue else _LOOK_S
            for device in select.select(devices, [], [], wait_s)[0]:
                queue.append((time.monotonic() + delay_s, os.read(device, 1 << 16)))
            while queue and queue[0][0] <= time.monotonic():
                packet = queue.popleft()[1]
                if packet[0] >> 4 == 4:
                    deliver(packet)

    thread = threading.Thread(target=forward)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
