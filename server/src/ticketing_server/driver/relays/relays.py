"""Opens a follower's relays, and turns those of other nodes into the leader's clients.

A relay is one connection to the leader's peer port. After the peer handshake, the leader treats it
as a client's socket, so the greeting, the proofs and all limits are the leader's own.
"""

import asyncio
import socket
from collections import deque
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from typing import Any

from ticketing_server.cluster.relaying import host_of
from ticketing_server.cluster.serving import Serving
from ticketing_server.dispatcher.interface import Peer
from ticketing_server.driver.clients.client_socket import SMALL_READ_BYTES
from ticketing_server.driver.clients.listener import Server
from ticketing_server.driver.clients.sockets import prepare
from ticketing_server.driver.clients.tls_queue import TIMEOUT_S
from ticketing_server.driver.clock import clock_ns
from ticketing_server.driver.descriptors import KEPT_FROM_CLIENTS, ceiling, explain
from ticketing_server.driver.peers.names import PeerName, Unresolved
from ticketing_server.driver.peers.tls import tls_options
from ticketing_server.driver.peers.transport import Peers
from ticketing_server.driver.relays.pipe import End, Pipe, ToLeader
from ticketing_server.protocol import constants_gen as c

DIAL_S = 0.6
"""The time for the leader's greeting to arrive. A client waits 1 s, and may still need ours."""
DIALS_MAX = 8
"""The most dials at once. Those of four followers leave room for peers on the leader's port."""
_LARGE_READS_PER_TURN = 16
"""After a large read, a connection waits in line, so that a flood can't delay heartbeats."""
_BUFFERED_PER_READ = 8
"""The most memory that a byte may use on its way through both TLS layers and the kernel."""
_LINGER_S = c.CLOSING_LINGER_MS / 1000
_NO_DESCRIPTOR = "the server needs its remaining open files; raise LimitNOFILE (ulimit -n)"


class Relays:
    """Both ends of a node's relays. Call its methods only from its event loop."""

    def __init__(self, server: Server, peers: Peers, serving: Serving) -> None:
        self._server = server
        self._peers = peers
        self._serving = serving
        self._rules = serving.redirects.relaying
        self._leader = self._rules.leader
        self._pipes: dict[Pipe, asyncio.Task[bool]] = {}
        self._opening: set[Pipe] = set()
        self._dials = asyncio.Semaphore(DIALS_MAX)
        self._names: dict[int, PeerName] = {}
        self._hosts: list[str] = []
        """The leader's IP addresses, until a dial fails."""
        self._failures = 0
        self._throttled: deque[End] = deque()

    @property
    def pipes(self) -> Collection[Pipe]:
        """The relays that are open or being opened."""
        return self._pipes

    # The follower's end

    def take(self, accepted: socket.socket, peer: Peer) -> bool:
        """Start relaying a new connection, or return False if the server should greet it."""
        role, slot, _ = self._serving.leader_info
        if role != c.ROLE_FOLLOWER or peer.is_version_3 or peer.transport == "unix":
            return False
        if not self._peers.takes_relays(slot):
            return False
        self.check_leader()
        clients = sum(self._serving.welcomed.values())
        limit = self._server.limits.connections
        host = host_of(peer.address)
        opening = len(self._opening)
        lifetime_ns = self._rules.begin(host, clients, limit, clock_ns(), opening)
        if lifetime_ns is None:
            return False
        pipe = Pipe(self._on_read, self._peers.relay_handshake(slot, peer.address))
        self._opening.add(pipe)
        relay = self._relay(pipe, accepted, peer, slot, lifetime_ns / 1e9)
        task = self._pipes[pipe] = self._server.loop.create_task(relay)
        task.add_done_callback(partial(self._ended, pipe, accepted, peer))
        return True

    async def _relay(
        self, pipe: Pipe, accepted: socket.socket, peer: Peer, slot: int, lifetime_s: float
    ) -> bool:
        """Carry a connection to its end. Return False if the leader has sent no greeting."""
        server = self._server
        if failure := await self._dial(pipe.leader, peer, slot):
            self._hosts = []
            self._failures = self._failures + 1
            self._rules.dial_failed(clock_ns())
            self._log("relay_failed", peer, slot, text=failure)
            return False
        self._opening.discard(pipe)
        options: dict[str, Any] = {}
        if peer.transport == "tls":
            options = {"ssl": server.tls, "ssl_handshake_timeout": TIMEOUT_S}
        try:
            prepare(accepted, peer, server.limits.keepalive_s)
            await server.loop.connect_accepted_socket(lambda: pipe.client, accepted, **options)
        except OSError as error:
            if options:
                server.log_tls_failure(peer, error)
            return True
        self._log("client_relayed", peer, slot)
        with suppress(TimeoutError):
            async with asyncio.timeout(lifetime_s):
                await pipe.leader.has_ended.wait()
            # The last frame may be lost if the socket is closed while the client is still sending.
            async with asyncio.timeout(_LINGER_S):
                await pipe.client.has_ended.wait()
        return True

    async def _dial(self, leader: ToLeader, peer: Peer, slot: int) -> str:
        """Connect to the leader, and wait for its greeting. Return why that failed, or ""."""
        address = self._peers.settings.addresses[slot]
        tls = self._peers.keys.dial_tls
        options = tls_options(tls)
        if tls is not None:
            options["server_hostname"] = address.host
        try:
            async with asyncio.timeout(DIAL_S), self._dials:
                host = await self._host_of(slot)
                loop = self._server.loop
                await loop.create_connection(lambda: leader, host, address.port, **options)
                if leader.is_open and not self._prepare(leader.transport, peer):
                    return _NO_DESCRIPTOR
                await leader.has_answered.wait()
        except TimeoutError:
            return f"the leader has sent no greeting within {DIAL_S:g} s"
        except OSError as error:
            return explain(error)
        except Unresolved as error:
            return str(error)
        return leader.failure if leader.has_ended.is_set() else ""

    async def _host_of(self, slot: int) -> str:
        """Return the IP address that the peer connection uses, or after a failure the next one."""
        if not self._hosts:
            address = self._peers.settings.addresses[slot]
            # The peer connections report problems with DNS, and so does a failed dial.
            name = self._names.setdefault(slot, PeerName(address, lambda _: None))
            found = await name.addresses()
            in_use = self._peers.connected_host(slot)
            self._hosts = sorted(found, key=lambda host: host != in_use)
        return self._hosts[self._failures % len(self._hosts)]

    def _ended(
        self, pipe: Pipe, accepted: socket.socket, peer: Peer, task: asyncio.Task[bool]
    ) -> None:
        was_open = self._pipes.pop(pipe, None) is not None
        is_wanted = was_open and not task.cancelled()
        self._opening.discard(pipe)
        self._rules.end(host_of(peer.address), clock_ns())
        pipe.abort()
        if is_wanted and not task.exception() and not task.result():
            self._server.greet(accepted, peer)
        elif pipe.client.transport is None:
            accepted.close()
        if not task.cancelled():
            task.result()  # The event loop logs a bug.

    def _on_read(self, end: End, size: int) -> None:
        if size > SMALL_READ_BYTES:
            end.pause()
            if not self._throttled:
                self._server.loop.call_soon(self._resume_some)
            self._throttled.append(end)
        self._server.buffered(_BUFFERED_PER_READ * size)

    def _resume_some(self) -> None:
        # A TLS connection may deliver its buffered input at once, and so get in line again.
        line = self._throttled
        due = [line.popleft() for _ in range(min(len(line), _LARGE_READS_PER_TURN))]
        if line:
            self._server.loop.call_soon(self._resume_some)
        for end in due:
            end.resume()

    def _log(self, name: str, peer: Peer, slot: int, **fields: object) -> None:
        self._server.begin_turn()
        self._serving.add_event(name, peer=peer.address, slot=slot, **fields)

    # Closing

    def check_leader(self) -> None:
        """Close this follower's relays if the leader has changed."""
        if self._leader != self._rules.leader:
            self._leader = self._rules.leader
            self.close()

    def peer_down(self, slot: int) -> None:
        """Close this follower's relays if they lead to the node in this slot."""
        if self._leader is not None and self._leader[0] == slot:
            self.close()

    def secret_removed(self) -> None:
        """Close the relays in both directions, because they may rely on the removed secret."""
        self.close()
        for client in list(self._server.sockets.values()):
            if client.peer.is_relayed:
                client.transport.abort()

    def close(self) -> None:
        """Close this follower's relays."""
        pipes, self._pipes = self._pipes, {}
        self._hosts = []
        self._failures = 0
        for pipe, task in pipes.items():
            task.cancel()
            pipe.abort()

    # The leader's end

    def adopt(self, transport: Any, address: str) -> bool:
        """Turn a follower's connection into a client's. Return False to refuse it."""
        peer = Peer("tcp" if self._server.tls is None else "tls", address, is_relayed=True)
        leads = self._serving.leader_info.role == c.ROLE_LEADER and not self._serving.draining
        return leads and self._prepare(transport, peer) and self._server.adopt(transport, peer)

    def _prepare(self, transport: Any, peer: Peer) -> bool:
        """Give a socket a client's options. Return False if it takes a reserved descriptor."""
        try:
            connected = transport.get_extra_info("socket")
            prepare(connected, peer, self._server.limits.keepalive_s)
        except OSError:
            return False
        return bool(connected.fileno() < ceiling(KEPT_FROM_CLIENTS))
