"""Tests how nodes find each other by name while DNS is slow, fails or changes."""

from __future__ import annotations

import asyncio
import socket
import ssl
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from ticketing_server.driver.peers import names, transport
from ticketing_server.settings.addresses import Address
from ticketing_server.testing import make_certificates

from tests.patience import WAIT_S
from tests.peers.test_peer_transport import SECRET, Node, bind, nodes, run, until

NAME = "b.example"


class Resolver:
    """Stands in for the system's resolver. Look-ups of `NAME` block until `answers` is set."""

    def __init__(self) -> None:
        self.hosts = ["127.0.0.1"]
        self.answers = threading.Event()
        self.answers.set()
        self.threads: list[threading.Thread] = []
        self._real = socket.getaddrinfo

    def __call__(self, host: str, *arguments: Any, **options: Any) -> list[Any]:
        if host != NAME:
            return self._real(host, *arguments, **options)
        self.threads.append(threading.current_thread())
        self.answers.wait(WAIT_S)
        if not self.hosts:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return [info for each in self.hosts for info in self._real(each, *arguments, **options)]


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> Iterator[Resolver]:
    resolver = Resolver()
    monkeypatch.setattr(socket, "getaddrinfo", resolver)
    yield resolver
    resolver.answers.set()


@asynccontextmanager
async def named_pair(**tls: ssl.SSLContext) -> AsyncIterator[tuple[Node, Node]]:
    """Start two nodes. The first knows the second only as `NAME`."""
    one, two = (Node(slot, 10 + slot, bind(), SECRET) for slot in range(2))
    addresses = (Address(*one.bound.getsockname()), Address(NAME, two.bound.getsockname()[1]))
    await two.start(addresses, tls)
    await one.start(addresses, tls)
    try:
        yield one, two
    finally:
        await one.peers.stop()
        await two.peers.stop()


def about_dns(node: Node) -> list[tuple[str, str]]:
    return [(name, text) for name, _, text in node.events if "DNS" in text]


async def reconnect(one: Node, two: Node) -> None:
    await until(lambda: bool(one.up()))
    one.peers.disconnect(two.node_id, "to dial again")
    await until(lambda: bool(one.up()))


def test_a_look_up_may_take_longer_than_dialling(
    dns: Resolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transport, "DIAL_S", 0.5)
    dns.answers.clear()

    async def test() -> None:
        async with named_pair() as (one, _):
            await until(lambda: bool(one.events))
            text = f"the DNS look-up of {NAME} is taking over 1 s; check the name servers"
            assert about_dns(one) == [("peer_dns", text)]
            assert len(dns.threads) == 1
            dns.answers.set()
            await until(lambda: bool(one.up()))

    run(test)


def test_the_last_address_is_used_while_one_look_up_hangs(dns: Resolver) -> None:
    async def test() -> None:
        async with named_pair() as (one, two):
            await until(lambda: bool(one.up()))
            dns.answers.clear()
            before = len(dns.threads)
            for _ in range(3):
                await reconnect(one, two)
            assert len(dns.threads) == before + 1
            assert dns.threads[-1].is_alive()

    run(test)


def test_the_last_address_is_used_if_look_ups_fail(dns: Resolver) -> None:
    async def test() -> None:
        async with named_pair() as (one, two):
            await until(lambda: bool(one.up()))
            dns.hosts = []
            await reconnect(one, two)
            await until(lambda: "failed" in str(about_dns(one)))
            text = (
                f"the DNS look-up of {NAME} failed: Temporary failure in name resolution;"
                " using the last answer, 127.0.0.1"
            )
            assert ("peer_dns", text) in about_dns(one)

    run(test)


@pytest.mark.parametrize("is_tls", [False, True])
def test_a_name_that_never_resolved_is_logged_once_and_tried_again(
    dns: Resolver, is_tls: bool
) -> None:
    dns.hosts = []
    tls = {"dial_tls": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)} if is_tls else {}

    async def test() -> None:
        async with named_pair(**tls) as (one, two):
            await until(lambda: len(dns.threads) > 3)
            text = f"the DNS look-up of {NAME} failed: Temporary failure in name resolution"
            assert [said for name, _, said in one.events if name == "peer_unreachable"] == [text]
            dns.hosts = ["127.0.0.1"]
            await until(lambda: bool(two.events))

    run(test)


@pytest.mark.parametrize("is_slow", [False, True])
def test_a_changed_record_is_followed(dns: Resolver, is_slow: bool) -> None:
    dns.hosts = ["127.0.0.2"]

    async def test() -> None:
        async with named_pair() as (one, _):
            await until(lambda: "peer_unreachable" in one.names())
            if is_slow:
                dns.answers.clear()
                await until(lambda: bool(about_dns(one)))
            dns.hosts = ["127.0.0.1"]
            dns.answers.set()
            await until(lambda: bool(one.up()))

    run(test)


def test_every_address_of_a_name_is_tried(dns: Resolver) -> None:
    dns.hosts = ["127.0.0.2", "127.0.0.1", "127.0.0.3"]

    async def test() -> None:
        async with named_pair() as (one, _):
            await until(lambda: bool(one.up()))

    run(test)


def test_a_certificate_must_contain_the_name_not_its_address(dns: Resolver, tmp_path: Path) -> None:
    dns.hosts = ["127.0.0.1", "127.0.0.2"]
    files = make_certificates(tmp_path)
    accept = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    accept.load_cert_chain(files.server_cert, files.server_key)
    dial = ssl.create_default_context(cafile=str(files.ca))

    async def test() -> None:
        async with named_pair(dial_tls=dial, accept_tls=accept) as (one, _):
            await until(lambda: f"not valid for '{NAME}'" in "".join(e[2] for e in one.events))
            assert not one.up()

    run(test)


def test_stopping_does_not_wait_for_a_look_up(dns: Resolver) -> None:
    dns.answers.clear()

    async def test() -> None:
        async with named_pair():
            await until(lambda: bool(dns.threads))

    run(test)
    (thread,) = dns.threads
    assert thread.is_alive()
    assert thread.daemon
    # pytest reports an exception in the thread, whose event loop is closed by now.
    dns.answers.set()
    thread.join(WAIT_S)


def test_ip_addresses_are_not_looked_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(socket, "getaddrinfo")

    async def test() -> None:
        async with nodes() as (one, _):
            await until(lambda: bool(one.up()))

    run(test)


def test_only_the_first_look_up_is_awaited_and_not_for_ever(dns: Resolver) -> None:
    async def test() -> None:
        dns.answers.clear()
        name = names.PeerName(Address(NAME, 1), lambda _: None)
        before_s = asyncio.get_running_loop().time()
        first = asyncio.ensure_future(name.addresses())
        await until(lambda: bool(dns.threads))
        assert name.is_awaited(before_s + names.AWAITED_S - 0.001)
        assert not name.is_awaited(asyncio.get_running_loop().time() + names.AWAITED_S)
        dns.answers.set()
        await first
        dns.answers.clear()
        await name.addresses()
        assert not name.is_awaited(before_s)

    run(test)
