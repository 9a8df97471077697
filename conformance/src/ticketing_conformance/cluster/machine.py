"""Checks whether this machine can create network namespaces and size-limited disks.

Some cluster tests need these capabilities.
"""

from ticketing_conformance.cluster import disk, network


def lacks() -> dict[str, str]:
    """Map each missing capability (`network`, `disk`) to the reason it is unavailable."""
    found = {"network": network.missing(), "disk": disk.missing()}
    return {name: reason for name, reason in found.items() if reason}
