"""Tests the `attacks` soak test's setup, and how it decides whether latency is acceptable."""

import sys
from contextlib import closing
from dataclasses import replace

import pytest
from ticketing_server.protocol import constants_v3_gen as v3
from ticketing_server.settings.values import MIB

from bench.soak.attackers import ATTACKS, MEMORY_ATTACKS
from bench.soak.attacks import MODES, judge, keeps_up, serving
from bench.soak.capped import Failure, Trial
from bench.soak.raw_client import ConnectionV3, acquire_v3, victim_of


def test_a_quiet_client_may_wait_rarely(capsys: pytest.CaptureFixture[str]) -> None:
    quick = [1.0] * 985
    assert judge("memory", "flood", [*quick, *[50.0] * 9], 10)
    assert not judge("memory", "flood", [*quick, *[50.0] * 15], 10)
    assert "p99   50.00" in capsys.readouterr().out


def test_a_single_long_wait_is_a_failure() -> None:
    assert not judge("cluster", "cancel_sets", [*[1.0] * 999, 51.0], 10)


@pytest.mark.parametrize("mode", MODES)
def test_a_version_3_attacker_reaches_the_server(mode: str) -> None:
    with serving(mode, "auto") as server, closing(ConnectionV3(victim_of(server))) as attacker:
        attacker.send([acquire_v3(1, b"a", b"b")])
        assert attacker.expect_frame()[0] == v3.REPLY_GRANTED_SET


def test_ticketingd_must_keep_up_with_the_reference() -> None:
    assert keeps_up("flood", {"memory": [2.0, 2.0, 2.0], "ticketingd": [1.0, 9.0, 1.0]})
    assert not keeps_up("flood", {"memory": [2.0, 9.0, 2.0], "ticketingd": [3.0, 3.0, 1.0]})


def test_every_attack_says_what_it_does() -> None:
    assert all(attack.__doc__ for attack in (ATTACKS | MEMORY_ATTACKS).values())


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_a_capped_server_survives_only_with_limits_that_fit() -> None:
    trial = Trial(256 * MIB, "auto", seconds=0)
    assert trial.run("memory", "wait_for_long_keys").endswith("refused at waiters")
    with pytest.raises(Failure, match="a server broke"):
        replace(trial, sets_max_memory=False).run("memory", "wait_for_long_keys")
