"""Tests the client id in the core's hellos."""

import copy
import pickle

import pytest
import ticketing.sync
from rig import A, B, Rig
from server_side import decode_request
from ticketing._core.effects import Send
from ticketing._core.settings import RandomId
from ticketing._options import Options
from ticketing._wire import constants_gen as c

RANDOM = RandomId(0xFF00_0000_0000_00FF)
FIRST, SECOND = bytes(range(16)), bytes(range(16, 32))


def id_after(rig: Rig, nonce: bytes) -> int:
    """Connect to a leader whose greeting has this nonce, and return the hello's client id."""
    rig.until_connecting()
    rig.greet(mode=c.MODE_CLUSTER, slot=0, nonce=nonce)
    rig.welcome(role=c.ROLE_LEADER, keepalive_s=2, leader=str(A).encode())
    return rig.hello["client_id"]


def test_cores_with_one_random_id_send_different_ids() -> None:
    """REQ-BYTES-COPIES"""
    assert id_after(Rig(client_id=RANDOM).open(), FIRST) == 0xF709_0A0B_0C0D_0EF0
    assert id_after(Rig(client_id=RANDOM).open(), SECOND) == 0xE719_1A1B_1C1D_1EE0


def test_a_core_keeps_its_id_on_later_connections() -> None:
    """REQ-BYTES-COPIES"""
    rig = Rig(client_id=RANDOM).open()
    first = id_after(rig, FIRST)
    rig.lose()
    assert id_after(rig, SECOND) == first


def test_a_scout_sends_the_same_id() -> None:
    """REQ-BYTES-COPIES"""
    rig = Rig(client_id=RANDOM, endpoints=(A, B)).open()
    first = id_after(rig, FIRST)
    rig.at(3)
    assert rig.connects == [A, B]
    greeting = c.GREETING_MAGIC + bytes([4, 5, c.MODE_CLUSTER, 1]) + SECOND
    rig.core.receive(rig.serial, greeting, rig.now)
    (hello,) = (effect.data for effect in rig.core.effects if isinstance(effect, Send))
    assert decode_request(hello)[1]["client_id"] == first


def test_a_given_id_is_sent_unchanged() -> None:
    """REQ-BYTES-COPIES"""
    settings = Options(client_id=7).core_settings()
    assert id_after(Rig(client_id=settings.client_id).open(), FIRST) == 7


@pytest.mark.parametrize("given", [None, 7])
def test_every_new_id_is_mixed_even_if_the_old_one_was_given(given: int | None) -> None:
    """REQ-BYTES-COPIES: forked children, successors and `ticketing check` use `after_fork`."""
    client = ticketing.sync.connect(lazy=True, client_id=given)
    copies = copy.copy(client), copy.deepcopy(client), pickle.loads(pickle.dumps(client))
    forked = client._options.after_fork(client._settings)
    for settings in (forked, *(one._settings for one in copies)):
        sent = id_after(Rig(client_id=settings.client_id).open(), FIRST)
        assert sent == settings.client_id ^ 0x0809_0A0B_0C0D_0E0F
