"""What the program has seen of its calls and tickets."""

from dataclasses import dataclass, field


@dataclass
class Call:
    """A call of the program."""

    id: str
    verb: str
    called_ns: int
    limit_ms: int | None = None
    """The time after which the call must have ended, if the client could run all the time."""
    wait_ms: int = 0
    is_late: bool = False
    """Whether the call is for a ticket that was already lost or expired."""
    stalled_ns: int = 0
    outcome: str = ""


@dataclass
class Ticket:
    """A ticket, with the id of the call that returned it."""

    id: str
    token: int
    granted_ns: int
    state: str = "held"
    expires_ns: int = 0
    is_used: bool = False
    release: Call | None = None
    """The latest release that didn't join an earlier one."""


@dataclass
class Ledger:
    """All calls and tickets by id, oldest first."""

    calls: dict[str, Call] = field(default_factory=dict)
    tickets: dict[str, Ticket] = field(default_factory=dict)
    references: list[str] = field(default_factory=list)
    """The tickets that the program can adopt: those that it handed over, and those of rivals."""
    lost_tokens: set[int] = field(default_factory=set)
    """The tokens for which the core has sent the event `lost`."""

    def pending_calls(self) -> list[Call]:
        """Return the calls that have neither ended nor been cancelled."""
        return [call for call in self.calls.values() if not call.outcome]

    def held_tickets(self) -> list[Ticket]:
        """Return the tickets that were held when the program last looked."""
        return [ticket for ticket in self.tickets.values() if ticket.state == "held"]
