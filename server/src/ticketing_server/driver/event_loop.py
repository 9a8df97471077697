"""Chooses the event loop: uvloop if it is installed, otherwise asyncio's default."""

import asyncio
from collections.abc import Callable

from ticketing_server.settings import hints
from ticketing_server.settings.load import SettingsError
from ticketing_server.settings.table import Settings

type LoopFactory = Callable[[], asyncio.AbstractEventLoop]


def loop_factory(settings: Settings) -> LoopFactory:
    """Return a function that creates the event loop.

    Raise SettingsError if uvloop is required but not installed.
    """
    if settings.loop == "asyncio":
        return asyncio.new_event_loop
    try:
        import uvloop
    except ImportError:
        if settings.loop == "uvloop":
            raise SettingsError(
                f"--loop: uvloop is not installed\n  try: {hints.install_extra('fast')}"
            ) from None
        return asyncio.new_event_loop
    factory: LoopFactory = uvloop.new_event_loop
    return factory
