"""Handles client requests on a node, either adding them to the log or rejecting them.

The log and peers are handled in `node`. A connection is **served** if its requests go into the log.
A connection of version 4 or 5 is served if this node was the leader when it sent the welcome frame.
Such a connection is closed when the node loses leadership. A version 3 connection stays open across
leader changes, and is served whenever the node is the leader.

A drain leaves the connections of version 4 or 5 attached in the lock table, as a crash does, so the
next term holds their waiters' places. Any entry could still grant them a key. They therefore stay
open until everything queued has been applied, and the node proposes nothing after that.

A request goes from `feed` into `queue`, unless `refusals` or `overload` answers it. `apply` adds
its reply to `replies`. `leader` tells the clients about a change of leader.
"""

import hashlib
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace

from ticketing_server.cluster.leadership import ALONE, NOBODY, UNKNOWN_SLOT, LeaderInfo, Leadership
from ticketing_server.cluster.proposals import Proposed
from ticketing_server.cluster.redirects import RETURNING_NS, Redirects
from ticketing_server.cluster.relaying import SOCKETS_PER_RELAY, host_of
from ticketing_server.cluster.replica import Replica
from ticketing_server.cluster.serving.leader import LeaderNews
from ticketing_server.cluster.serving.overload import Overload
from ticketing_server.cluster.serving.refusals import Refusals
from ticketing_server.cluster.serving.replies import PendingReplies
from ticketing_server.cluster.turn_queue import TurnQueue
from ticketing_server.cluster.values import NodeSettings
from ticketing_server.dispatcher.base import PART_BYTES, SECOND, BaseDispatcher, new_output
from ticketing_server.dispatcher.connections import ENDING, Connection, named
from ticketing_server.dispatcher.interface import Counters, Output
from ticketing_server.dispatcher.queries import counters
from ticketing_server.dispatcher.totals import Totals
from ticketing_server.protocol import constants_gen as c
from ticketing_server.protocol import wire
from ticketing_server.protocol.limits import SHARING_VERSION, Limits
from ticketing_server.protocol.session import STANDALONE, ModeAndSlot
from ticketing_server.raft.messages import Entry
from ticketing_server.table import batches
from ticketing_server.table.interface import Replies
from ticketing_server.table.link import TableLink

_CLIENT_RETURNS = (
    f"a client has come back for {RETURNING_NS // SECOND} s, so it probably can't reach the leader;"
    " check the leader's firewall and --advertise address, or choose another leader with"
    " ticketing-admin transfer"
)
OUTSTANDING_MAX = 128
"""The maximum number of pending requests per client.

When a client reaches this limit, the server pauses reading from its connection.
"""
LOG_PART_BYTES = 8192
"""The maximum number of bytes read from a client at a time.

Together with `OUTSTANDING_MAX`, this stops one client from monopolising the log and delaying other
clients' requests.
"""
QUIET_PART_BYTES = 1024
"""The reduced read size used while the request queue is at least half full.

In that state, the server reads only from clients with no outstanding requests.
"""


def fingerprint(cluster_id: bytes) -> bytes:
    """Return the cluster fingerprint, which clients can pin.

    It is all zeros if `cluster_id` is empty.
    """
    if not cluster_id:
        return bytes(32)
    return hashlib.sha256(c.FINGERPRINT_CONTEXT + cluster_id).digest()


class Serving(BaseDispatcher):
    """The `Dispatcher` of a node, which is the part that handles its clients.

    The node takes requests from `queue`, and has them applied once they are committed. This class
    never calls the node: it only reads `Leadership`.
    """

    def __init__(self, settings: NodeSettings, leadership: Leadership, replica: Replica) -> None:
        """Start without clients. Call `update_leader` before the first one connects."""
        self._is_standalone = settings.is_durable_alone
        place = STANDALONE if self._is_standalone else ModeAndSlot(c.MODE_CLUSTER, settings.slot)
        super().__init__(place)
        self._leadership = leadership
        self.totals = Totals(replica.table)
        self.install(replica)
        self._advertised_id = b""
        self.leader_info = ALONE if self._is_standalone else NOBODY
        self._news = LeaderNews(self.connections, self._send_raw, self._close_with, self._event)
        self.leading_term = 0
        """The term in which this node is the leader, or 0 if it isn't the leader."""
        self.term_version = settings.table_version
        """The table version of the term in which queued requests will be logged.

        A standalone server queues requests even before its term has begun.
        """
        self._refusals = Refusals(
            self.connections, self._with_output, self.errors, is_standalone=self._is_standalone
        )
        self._overload = Overload(self)
        self.redirects = Redirects()
        self.queue = TurnQueue()
        self._is_drained = False
        """Whether the node is draining, and has applied all that it will propose."""
        self._replies = PendingReplies()
        self._advertise(self.leader_info)

    # Called by the node

    @property
    def limits(self) -> Limits:
        """The limits with which this node begins a term."""
        return self._limits

    @property
    def full_cause(self) -> str:
        """Why the log last couldn't grow. That also explains `only_ends_leases`."""
        return self._refusals.full_cause

    @property
    def only_ends_leases(self) -> bool:
        """Whether the log may grow, but by no requests. See `Snapshots.needs_smaller_table`."""
        return self._refusals.only_ends_leases

    def install(self, replica: Replica) -> None:
        """Serve from this replica, which comes from a snapshot."""
        self._replica = replica
        self.table = replica.table
        self.table.report_slow_holds(self._limits.slow_hold_ms)
        self.table.expect_long_holds(self._limits.long_held_keys)
        self.totals.install(replica.table)

    def add_event(self, name: str, **fields: object) -> None:
        """Add one of the node's own events to those that `take_events` returns."""
        self._event(name, **fields)

    def set_full(self, is_full: bool, cause: str, unsynced: Iterable[batches.TurnRun] = ()) -> None:
        """Record whether the log can't grow, and why. If so, a single server refuses requests.

        `unsynced` has the requests that were proposed, but will never reach the disk.
        """
        refused_all = self._refusals.refuses_all
        self._refusals.is_disk_full = is_full
        if is_full:
            self._refusals.full_cause = cause
        self._refuse_or_resume(refused_all, unsynced)

    def set_only_ends_leases(self, only_ends_leases: bool) -> None:
        """Begin or cease to refuse all requests although the log can grow."""
        if only_ends_leases != self._refusals.only_ends_leases:
            refused_all = self._refusals.refuses_all
            self._refusals.only_ends_leases = only_ends_leases
            self._refuse_or_resume(refused_all, ())

    def _refuse_or_resume(self, refused_all: bool, unsynced: Iterable[batches.TurnRun]) -> None:
        if refused_all and not self._refusals.refuses_all:
            if self.draining:
                # The drain has closed its connections without waiting for these commands.
                self.queue.clear()
            for connection in self.connections.values():
                link = connection.link
                if link is None or not connection.is_established or connection.serves:
                    continue
                # In a cluster, other clients connect again when a request is refused.
                is_version_3 = connection.peer.is_version_3
                if self._is_standalone or (self.leading_term and is_version_3):
                    self._serve(connection, link)
        elif self._refusals.refuses_all:
            self._refusals.refuse_queued(self.queue, unsynced)

    def prepare_turn(self, now_ns: int) -> None:
        """Handle the connections' timers, and any change of leader."""
        if now_ns >= self._timers.earliest_ns:
            self._do_timers(now_ns)
        self.update_leader(now_ns)

    def apply(self, entry: Entry, proposed: Proposed) -> Replies:
        """Apply an entry that came from `queue`, and return the replies that it causes."""
        replies = self._replies.applied
        before = len(replies)
        self._replica.apply(entry, proposed.runs, replies)
        self.queue.applied(proposed.runs)
        if self.late:
            self.late.difference_update(run.link.number for run in proposed.runs)
        for number in proposed.ends:
            connection = self.connections.get(number)
            if connection is not None and connection.state is ENDING:
                connection.detached = True
        for number, frame in self.table.take_refused():
            self._close_refused(number, frame)
        self._name_events()
        return replies[before:]

    def take_outputs(
        self, now_ns: int, cluster_time_ns: int, *, is_drained: bool
    ) -> tuple[list[Output], int]:
        """Return the turn's output, and when the next connection's timer is due, or `NEVER`."""
        self._is_drained = is_drained
        self.now_ns = cluster_time_ns
        replies = self._replies.take() if self._replies.applied else []
        if now_ns >= self._replies.check_at_ns:
            self._replies.check_at_ns = now_ns + self._authority.keepalive_s * SECOND // 2
            for connection in self._replies.still_unanswered(self._unread_connections()):
                self._send_raw(connection, wire.SIGN_OF_LIFE)
        return self._outputs(replies), self._timers.earliest_ns

    # Input

    def feed(self, connection: int, data: bytes, now_ns: int) -> None:
        """Queue requests without the session's help if the table can; see `Dispatcher.feed`."""
        fed = None if self._overload.may_refuse() else self._direct.get(connection)
        is_full = self._refusals.is_disk_full or self._refusals.only_ends_leases
        if fed is not None and fed.link is not None and not is_full:
            session = fed.session
            whole = session.rest + data
            run = self.table.read_run(fed.link, whole)
            if run is not None:
                self.received_bytes += len(data)
                fed.heard_ns = now_ns
                session.rest = whole[len(run.body) :]
                if run.requests:
                    self.queue.add(run)
                return
        super().feed(connection, data, now_ns)

    def _handshake(self, connection: Connection, data: bytes, now_ns: int) -> TableLink | None:
        self.update_leader(now_ns)
        return super()._handshake(connection, data, now_ns)

    def _receive(self, fed: Connection, link: TableLink, data: bytes) -> None:
        taken = fed.session.take(data, fed.out)
        if fed.serves and self.term_version < SHARING_VERSION:
            taken = self._refusals.refuse_sharing(fed, taken)
        if fed.serves and self._overload.may_refuse():
            taken = self._overload.refuse(fed, link, taken)
        commands = taken.commands
        if commands:
            if not fed.serves or self._refusals.refuses_all:
                self._refusals.refuse(fed, commands)
            elif fed.peer.is_version_3:
                self.queue.add(batches.commands_of_version_3(link, commands))
            else:
                self.queue.add(batches.frames(link, taken.frames, commands))
        if fed.out:
            self._with_output[link.number] = fed
        if taken.closing is not None:
            self._close(fed, taken.closing)

    def check_held_keys(self) -> None:
        """See `Overload.check_held_keys`. The driver calls this regularly if memory is limited."""
        self._overload.check_held_keys()

    def end_minute(self) -> None:
        """See `Dispatcher.end_minute`."""
        if self.has_current_table():
            super().end_minute()
        else:
            self.table.end_minute(self.now_ns)
            self.table.forget_events()

    def has_current_table(self) -> bool:
        """Return whether this node leads, and its table has reached its term."""
        return 0 < self.leading_term == self._replica.term

    def _force_release(self, token: bytes, key: bytes) -> bool:
        if (
            not self.leading_term
            or self._refusals.is_disk_full
            or self._refusals.only_ends_leases
            or self.draining
        ):
            return False
        self.queue.add(batches.force_release(token, key))
        return True

    def counters(self) -> Counters:
        """See `Dispatcher.counters`."""
        counted = counters(self, self.totals.counts())
        requests = Counter(counted.requests)
        requests.update(self._overload.refused)
        return replace(counted, requests=requests)

    def keep_alive(self, connection: int, now_ns: int) -> bool:
        """See `Dispatcher.keep_alive`."""
        idle = self._direct.get(connection)
        if idle is None or idle.out or idle.session.rest:
            return False
        idle.heard_ns = now_ns
        self.received_bytes += len(wire.KEEP_ALIVE)
        self.sent_bytes += len(wire.KEEP_ALIVE)
        return True

    def part_bytes(self, connection: int) -> int:
        """Return how many bytes may be read from a connection; see `Dispatcher.part_bytes`.

        This method ignores the work budget, because `TurnQueue` enforces it.
        """
        asking = self.connections.get(connection)
        if asking is None or asking.link is None or self._refusals.refuses_all:
            return PART_BYTES
        if connection in self.late and self._overload.may_refuse():
            return 0
        outstanding = self.queue.outstanding(asking.link)
        if self.queue.is_half_full:
            return 0 if outstanding else QUIET_PART_BYTES
        return 0 if outstanding >= OUTSTANDING_MAX else LOG_PART_BYTES

    # Connections

    def _ignores_prefixes(self) -> bool:
        version: int | None = self.term_version
        if not (self.leading_term or self._is_standalone):
            follows = self.leader_info.role == c.ROLE_FOLLOWER
            version = self._leadership.leaders_version(self._replica) if follows else None
        return version is not None and version < SHARING_VERSION

    def _relay_sockets(self) -> int:
        return SOCKETS_PER_RELAY * self.redirects.relaying.relays

    def _connected(self, connection: Connection, link: TableLink) -> None:
        connection.reported_leader = self.leader_info.slot
        if connection.peer.is_version_3 and not self._is_standalone:
            serves = bool(self.leading_term)
        else:
            serves = self.leader_info.role in (c.ROLE_STANDALONE, c.ROLE_LEADER)
        # While nothing can be logged, clients that come and go would pile up in the queue.
        if serves and not self._refusals.refuses_all:
            self._serve(connection, link)
        if not connection.peer.is_version_3:
            self._count_welcome(connection, link)

    def _serve(self, connection: Connection, link: TableLink) -> None:
        connection.serves = True
        if self.queue.outstanding(link):
            # `Overload.refuse` recognises a resent request only once its first copy is applied.
            self.late.add(link.number)
        self.queue.add(batches.connect(link, self.term_version))
        if not connection.peer.is_version_3:
            self._direct[link.number] = connection

    def _count_welcome(self, connection: Connection, link: TableLink) -> None:
        role, _, leader = self.leader_info
        host = "" if connection.peer.transport == "unix" else host_of(connection.peer.address)
        if role == c.ROLE_LEADER:
            self.redirects.leader_welcomes += not connection.peer.is_relayed
        elif role == c.ROLE_FOLLOWER and self.redirects.add(
            link.client, connection.hello_number, connection.heard_ns, host
        ):
            self._event("client_returns", text=_CLIENT_RETURNS, leader=leader, **named(connection))

    def _disconnected(self, connection: Connection, link: TableLink) -> None:
        keeps_places = self.draining and not connection.peer.is_version_3
        if connection.serves and not keeps_places:
            self.queue.add(batches.detach(link))

    def connection_of(self, client: bytes) -> Connection | None:
        """Return a client's connection, or None if this node isn't serving that client."""
        connection = super().connection_of(client)
        return connection if connection is not None and connection.serves else None

    def last_label_of(self, client: bytes) -> str:
        """Return "" on a follower, because live clients leave it for the leader."""
        return super().last_label_of(client) if self.leading_term else ""

    # The leader

    def update_leader(self, now_ns: int) -> None:
        """Notify clients if the leader has changed, and stop serving after stepping down."""
        leadership = self._leadership
        leader_info = ALONE if self._is_standalone else leadership.leader_at(now_ns)
        changed = leader_info != self.leader_info
        if changed or (not self._advertised_id and leadership.cluster_id):
            self._advertise(leader_info)
        if self.leading_term and not leadership.leads_in(self.leading_term):
            self._end_term()
        if changed:
            self._news.announce(leader_info)
            self._news.log(leader_info.slot, leadership.term)
            if leader_info.slot != UNKNOWN_SLOT:
                self.redirects.relaying.record_leader(leader_info.slot, leadership.term, now_ns)

    def _advertise(self, leader_info: LeaderInfo) -> None:
        """Set the leader and cluster information advertised to new clients."""
        cluster_id = self._advertised_id = self._leadership.cluster_id
        digest = b"" if self._is_standalone else fingerprint(cluster_id)
        if cluster_id and digest != self._authority.fingerprint:
            self._event("in_cluster", fingerprint=digest.hex())
        self.redirects.forget_visits()
        self.leader_info = leader_info
        self._authority = self._authority._replace(
            role=leader_info.role,
            leader=leader_info.address,
            leader_slot=leader_info.slot,
            fingerprint=digest,
        )

    def begin_term(self, term: int, table_version: int) -> None:
        """Start serving clients as the leader for `term`.

        This includes any version 3 clients that are already connected.
        """
        self.leading_term = term
        self.term_version = table_version
        if self._is_standalone:
            return
        for connection in self.connections.values():
            link = connection.link
            if connection.peer.is_version_3 and link is not None and connection.is_established:
                connection.serves = True
                self.queue.add(batches.connect(connection.new_link(link.client), table_version))

    def _end_term(self) -> None:
        """Stop serving clients after losing leadership."""
        self.end_minute()
        self.leading_term = 0
        self.queue = TurnQueue()
        self.late.clear()
        self._replies.applied.clear()
        self._news.step_down(self.leader_info)

    def _send_raw(self, connection: Connection, data: bytes) -> None:
        """Send raw bytes to a client, after any pending replies."""
        answered = connection.session.render(connection.out)
        connection.out.clear()
        if answered or data:
            self._early_outputs.append(new_output((connection.number, answered + data, "no")))

    # Timers

    @property
    def reads_clients(self) -> bool:
        """Whether the driver may read from clients. If false, all client input is paused."""
        return not self._leadership.is_transferring and (
            self._refusals.refuses_all or not self.queue.is_full
        )

    def _check_silence(self, connection: Connection, now_ns: int) -> None:
        if self._is_unread(connection):
            # The connection may only look idle because the server has paused reading from it, so
            # reset its idle timer.
            connection.heard_ns = now_ns
        super()._check_silence(connection, now_ns)

    def _unread_connections(self) -> Iterator[Connection]:
        """Yield the connections whose pings are stuck behind their own requests."""
        for client in self.queue.clients():
            connection = self.connection_of(client)
            if connection is None or connection.state is ENDING:
                continue
            if not connection.peer.is_version_3 and self._is_unread(connection):
                yield connection

    def _is_unread(self, connection: Connection) -> bool:
        return not self.reads_clients or not self.part_bytes(connection.number)

    # Outputs

    def _is_owed_replies(self, connection: Connection) -> bool:
        if not connection.serves or connection.detached or connection.close_reason == "slow_reader":
            return False
        return connection.link is not None and not (self._refusals.refuses_all or self._is_drained)
