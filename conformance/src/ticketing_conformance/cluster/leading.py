"""Moves a cluster's lead, through the administration service."""

from ticketing_server.admin.cli.calls import Calls
from ticketing_server.admin.cli.errors import AdminError
from ticketing_server.admin.cli.target import Target
from ticketing_server.settings.addresses import parse_address


def transfer(admin_address: str, slot: int) -> str:
    """Ask a leader to hand the lead to `slot`. Return why it didn't begin to, or ""."""
    try:
        with Calls(Target(parse_address(admin_address))) as calls:
            calls.transfer_lead(slot, "the test needs another leader")
    except AdminError as error:
        return str(error)
    return ""
