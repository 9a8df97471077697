"""Pauses a single server's grants at a start that has cut a bad end off its log."""

import gc
import time
from collections.abc import Callable

from ticketing_server.cluster.founding import paused_after_cut
from ticketing_server.driver import process
from ticketing_server.driver.clock import clock_ns
from ticketing_server.driver.table_choice import choose_table
from ticketing_server.protocol.constants_gen import CLIENT_LEASE_MS_DEFAULT
from ticketing_server.settings.table import Settings
from ticketing_server.settings.values import show_duration
from ticketing_server.storage.store import Opened, is_full
from ticketing_server.table.deadlines import MS

_RETRY_S = 1
_STILL_STARTING = "EXTEND_TIMEOUT_USEC=60000000"
_WAITS = (
    "the disk is full, so the pause can't be stored; the server listens once you add space, or"
    " once the pause is over"
)


def pause(opened: Opened, settings: Settings, warn: Callable[[str], None]) -> None:
    """Store the pause, or let it pass if the disk is full. The store must then be opened again.

    Raise `ValueError` if the log can't be applied.
    """
    grace_ms = max(CLIENT_LEASE_MS_DEFAULT, settings.limits.restart_grace_ms)
    if (paused := paused_after_cut(opened, grace_ms, choose_table(settings))) is None:
        return
    # The table has cycles, and a cap on memory may leave no room for a second one.
    gc.collect()
    warn(
        f"grants are paused for {show_duration(grace_ms)}, because the skipped end of the log may"
        " have held a grant"
    )
    save, file = paused
    end_ns = clock_ns() + grace_ms * MS
    is_first = True
    while clock_ns() < end_ns:
        try:
            opened.store.write([save], install=file)
        except OSError as error:
            if not is_full(error):
                raise
        else:
            return
        if is_first:
            warn(_WAITS)
        is_first = False
        process.notify(_STILL_STARTING, process.notify_socket())
        time.sleep(_RETRY_S)
