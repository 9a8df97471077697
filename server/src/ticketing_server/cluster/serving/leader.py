"""Tells clients and the event log which node leads, and dismisses clients when this one stops."""

from collections.abc import Callable, Mapping

from ticketing_server.cluster.leadership import NOBODY, UNKNOWN_SLOT, LeaderInfo
from ticketing_server.dispatcher.connections import ENDING, Connection


class LeaderNews:
    """Passes each change of leader on, through the dispatcher's own functions."""

    def __init__(
        self,
        connections: Mapping[int, Connection],
        send: Callable[[Connection, bytes], None],
        close: Callable[[Connection, str, bytes], None],
        event: Callable[..., None],
    ) -> None:
        self._connections = connections
        self._send = send
        self._close = close
        self._event = event
        self._last_logged_leader = (NOBODY.slot, 0)
        """The slot and term of the last leader that this node reported in its event log."""

    def log(self, slot: int, term: int) -> None:
        """Report a change of leader in the event log."""
        logged = self._last_logged_leader
        if slot == NOBODY.slot:
            self._event("leader_lost", slot=logged[0], term=logged[1])
        elif (slot, term) == logged:
            self._event("leader_heard", slot=slot, term=term)
        else:
            self._last_logged_leader = (slot, term)
            self._event("leader_changed", slot=slot, term=term)

    def announce(self, leader: LeaderInfo) -> None:
        """Announce the current leader to any clients that haven't been notified yet."""
        slot, address = leader.slot, leader.address
        for connection in self._connections.values():
            is_version_3 = connection.peer.is_version_3
            if not connection.is_established or (connection.serves and not is_version_3):
                continue
            frame = connection.session.announce_leader(slot, address)
            if slot not in (UNKNOWN_SLOT, connection.reported_leader):
                connection.reported_leader = slot
                self._send(connection, frame)

    def step_down(self, leader: LeaderInfo) -> None:
        """Name the next leader to all clients, and close served connections of version 4 or 5."""
        for connection in list(self._connections.values()):
            link = connection.link
            if link is None:
                continue
            served, connection.serves = connection.serves, False
            frame = connection.session.announce_leader(leader.slot, leader.address)
            connection.reported_leader = leader.slot
            if connection.peer.is_version_3:
                connection.new_link(link.client)
                # Send pending replies first. Otherwise, `fail_pending` would treat requests that
                # already have a reply as unanswered.
                self._send(connection, b"")
                self._send(connection, connection.session.fail_pending())
                if connection.state is not ENDING:
                    self._send(connection, frame)
            elif connection.state is ENDING:
                continue
            elif served:
                self._close(connection, "leader_changed", frame)
            else:
                self._send(connection, frame)
