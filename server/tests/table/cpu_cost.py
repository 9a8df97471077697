"""Measures CPU time, to compare the cost of an operation in a small and a large table."""

import time
from collections.abc import Callable

COST_RATIO_MAX = 8.0


def least_cpu(work: Callable[[], None], rounds: int = 7) -> float:
    times = []
    for _ in range(rounds):
        began = time.thread_time()
        work()
        times.append(time.thread_time() - began)
    return min(times)
