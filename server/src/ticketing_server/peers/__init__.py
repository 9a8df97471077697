"""An I/O-free implementation of the peer protocol used between cluster nodes.

`frames` encodes and decodes messages, and `handshake` provides mutual authentication. The `driver`
package manages the sockets.

Two terms come from spec/FORMATS.md. A *card* is a node's description of itself in the handshake:
its ids, slot, addresses and versions. `extra_ms` in a heartbeat reply is a *timeout extension*: a
follower with slow links waits that much longer before it votes or campaigns, so its reply counts
towards the leader lease for that much longer. It has nothing to do with a card's `extras`.
"""
