"""Drives the Python lock table with parsed commands."""

from struct import pack

from ticketing_server.protocol.commands import CONNECT_COMMAND
from ticketing_server.protocol.limits import Limits
from ticketing_server.protocol.wire import ACQUIRE, RELEASE, Command
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.table import PythonTable

MS = 1_000_000
FOREVER = 0xFFFFFFFF


class CommandRig:
    """A test rig with a lock table, one connection and a manual clock."""

    def __init__(self) -> None:
        self.table = PythonTable(1 << 40)
        self.table.configure(Limits(), 0)
        self.now = 1 << 50
        self.link = TableLink(0, 1, b"client01")
        self.table.apply(self.now, [(self.link, [CONNECT_COMMAND])])
        self.next_id = 1

    def acquire(self, key: bytes, wait_ms: int = FOREVER, lease_ms: int = 30_000) -> Command:
        self.next_id += 1
        operand = pack(">II", wait_ms, lease_ms)
        return (ACQUIRE, self.next_id.to_bytes(8, "big"), operand, key)

    def release(self, token: bytes, key: bytes) -> Command:
        self.next_id += 1
        return (RELEASE, self.next_id.to_bytes(8, "big"), token, key)

    def apply(self, commands: list[Command], link: TableLink | None = None) -> bytes:
        link = link or self.link
        self.table.apply(self.now, [(link, commands)])
        data = b"".join(link.out)
        link.out.clear()
        return data

    def holder(self, key: bytes) -> bytes:
        ticket = self.table.ticket_of(key)
        assert ticket is not None
        return ticket.token
