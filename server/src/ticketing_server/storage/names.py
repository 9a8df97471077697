"""Tells the files that a store has made from others, such as backups, which it must not delete."""

import re

from ticketing_server.protocol import formats_gen as formats


def is_snapshot(name: str) -> bool:
    """Return whether a store could have given this name to a snapshot."""
    return re.fullmatch(formats.SNAPSHOT_PREFIX + "[0-9]{20}-[0-9a-f]{8}", name) is not None


def is_torn(name: str) -> bool:
    """Return whether a store could have given this name to the bytes of a torn write."""
    return re.fullmatch(formats.TORN_PREFIX + "[0-9]{12,}-[0-9]+", name) is not None


def is_leftover(name: str) -> bool:
    """Return whether a store deletes this file at startup, unless it is the current snapshot."""
    final_name = name.removesuffix(formats.TEMPORARY_SUFFIX)
    if final_name == name:
        return name == formats.SPARE_FILE or is_snapshot(name)
    is_fixed = final_name in (formats.IDENTITY_FILE, formats.REPLACED_FILE)
    return is_fixed or is_snapshot(final_name) or is_torn(final_name)
