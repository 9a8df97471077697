"""Refuses ports that would admit strangers, or send keys to other machines in plain text."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ticketing_server.settings.addresses import Address
from ticketing_server.settings.cluster import CLUSTER_SECRET_ENV
from ticketing_server.settings.sources import Given, make_secret
from ticketing_server.settings.table import BY_NAME, Settings

_OR_PLAINTEXT = (
    "; or, if you trust the network, --allow-plaintext on (TICKETING_ALLOW_PLAINTEXT=on)"
)


class _Opening(NamedTuple):
    problem: str
    missing: tuple[str, ...]
    """The settings that would close it."""


def check_ports(given: Given, settings: Settings) -> None:
    """Raise one error that names every open port, and the settings that close it."""
    found = [*_clients(given, settings), *_peers(given, settings), *_admin(given, settings)]
    if found:
        missing = {name: BY_NAME[name].example for opening in found for name in opening.missing}
        new_secrets = (path for name, path in missing.items() if name.endswith("secret-file"))
        problems = "\n".join(opening.problem for opening in found)
        raise given.refusal(problems, missing, "".join(map(make_secret, new_secrets)))


def _exposed(addresses: Sequence[Address]) -> Address | None:
    return next((address for address in addresses if not address.is_loopback), None)


def _clients(given: Given, settings: Settings) -> Iterator[_Opening]:
    def needs(name: str, address: Address) -> str:
        return f"{given.called(name)} {address}: other machines may connect, so the server needs"

    current, v3 = _exposed(settings.listen), _exposed(settings.listen_v3)
    if (exposed := current or v3) and not settings.secrets:
        yield _Opening(
            f"{needs('listen' if current else 'listen-v3', exposed)} a secret (--secret-file),"
            " because anyone could take and release locks",
            ("secret-file",),
        )
    if settings.allows_plaintext:
        return
    if current and settings.tls is None:
        yield _Opening(
            f"{needs('listen', current)} TLS (--tls-cert, --tls-key){_OR_PLAINTEXT}",
            ("tls-cert", "tls-key"),
        )
    if v3:
        yield _Opening(
            f"{needs('listen-v3', v3)} a loopback address behind a TLS tunnel, because version 3"
            f" has no TLS{_OR_PLAINTEXT}",
            (),
        )


def _peers(given: Given, settings: Settings) -> Iterator[_Opening]:
    cluster = settings.cluster
    if cluster is None:
        return
    needs = f"{given.called('cluster')} needs"
    secret = f"a secret that all nodes share (--cluster-secret-file or {CLUSTER_SECRET_ENV})"
    exposed = _exposed((*cluster.peers, *cluster.peer_listen))
    if exposed and not cluster.secrets:
        yield _Opening(
            f"{needs} {secret}, because other machines may reach the peer address {exposed} and"
            " could pretend to be a node",
            ("cluster-secret-file",),
        )
    elif settings.authenticates_clients and not cluster.secrets and cluster.tls is None:
        yield _Opening(
            f"{needs} {secret}, because clients must authenticate, but every user of this machine"
            " could pretend to be a node",
            ("cluster-secret-file",),
        )
    if exposed and cluster.tls is None and not settings.allows_plaintext:
        yield _Opening(
            f"{needs} TLS between the nodes (--peer-tls-cert, --peer-tls-key, --peer-tls-ca),"
            f" because other machines may reach the peer address {exposed}{_OR_PLAINTEXT}",
            ("peer-tls-cert", "peer-tls-key", "peer-tls-ca"),
        )


def _admin(given: Given, settings: Settings) -> Iterator[_Opening]:
    called = given.called("admin-listen")
    tls = settings.admin_tls
    authenticates = bool(settings.admin_secrets or (tls and tls.client_ca))
    proof = "a secret (--admin-secret-file) or client certificates (--admin-tls-client-ca)"
    # Only the server's user can open a Unix socket.
    tcp = [address for address in settings.admin_listen if not address.is_unix]
    if exposed := _exposed(tcp):
        needs = f"{called} {exposed}: other machines may connect, so the server needs"
        if tls is None:
            yield _Opening(
                f"{needs} TLS (--admin-tls-cert, --admin-tls-key)",
                ("admin-tls-cert", "admin-tls-key"),
            )
        if not authenticates:
            yield _Opening(
                f"{needs} {proof}, because anyone could end tickets", ("admin-secret-file",)
            )
    elif tcp and settings.authenticates_clients and not authenticates:
        yield _Opening(
            f"{called} {tcp[0]} needs {proof}, because clients must authenticate, but every user of"
            " this machine could end tickets; or use a Unix socket (unix:/path)",
            ("admin-secret-file",),
        )
