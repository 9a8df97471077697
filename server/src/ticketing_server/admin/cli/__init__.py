"""The `ticketing-admin` command.

`command` parses the arguments, `online` and `calls` talk to a server, `tables` formats the output,
and `offline` and `set_aside` work on the data directory of a stopped node.
"""

from ticketing_server.admin.cli.command import main

__all__ = ["main"]
