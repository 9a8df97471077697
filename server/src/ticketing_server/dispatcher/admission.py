"""Decides whether the access rules admit a client that has proved its secret."""

from ticketing_server.dispatcher.connections import Connection
from ticketing_server.protocol.constants_gen import PROTOCOL_VERSION_MIN


def refusal(connection: Connection, rival: Connection | None, *, is_unchecked: bool) -> str:
    """Return why a client is forbidden to connect, or "" if it is admitted.

    `rival` is the open connection with the same client id, if any. `is_unchecked` says that the
    lock table can't check prefixes yet.
    """
    prefix = connection.prefix
    if prefix is None:
        return "this secret has no rule in the server's access file"
    if not prefix:
        return ""
    if connection.session.version < PROTOCOL_VERSION_MIN:
        return "a restricted secret can't be used with protocol version 3"
    if is_unchecked:
        return "a restricted secret can't be used until every node of the cluster is upgraded"
    if rival is not None and rival.prefix != prefix:
        return "this client id is in use by a connection with other access"
    return ""
