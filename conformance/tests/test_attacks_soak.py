"""Tests how the `attacks` soak test decides whether latency is acceptable."""

from __future__ import annotations

import pytest
from ticketing_conformance.cluster.attackers import ATTACKS
from ticketing_conformance.cluster.attacks import judge


def test_a_quiet_client_may_wait_rarely(capsys: pytest.CaptureFixture[str]) -> None:
    quick = [1.0] * 985
    assert judge("memory", "flood", [*quick, *[50.0] * 9], 10)
    assert not judge("memory", "flood", [*quick, *[50.0] * 15], 10)
    assert "p99   50.00" in capsys.readouterr().out


def test_a_single_long_wait_is_a_failure() -> None:
    assert not judge("cluster", "cancel_sets", [*[1.0] * 999, 51.0], 10)


def test_every_attack_says_what_it_does() -> None:
    assert all(attack.__doc__ for attack in ATTACKS.values())
