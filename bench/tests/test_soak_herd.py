"""Tests that both herds keep the time and the reason of each lost ticket."""

import json
import time
from datetime import UTC, datetime

import pytest
from ticketing_server.testing import running_cluster

from bench.soak import herd
from tools.builds.versions import lacks


def test_a_simulated_client_keeps_its_first_loss() -> None:
    clients, member = herd.Herd((), 0), herd.Member(7)
    began_s = time.monotonic()
    clients._on_frame(member, b"D", bytes(8) + b"\1")
    clients._on_frame(member, b"N", bytes(8))
    (loss,) = clients.losses(began_s)
    assert (loss["key"], loss["reason"]) == ("herd/7", "lease_over")
    assert 0 <= loss["after_s"] <= time.monotonic() - began_s
    assert f"herd/7: lease_over at {loss['time']}" in herd.describe_losses([loss])


@pytest.mark.skipif(bool(lacks("go")), reason=lacks("go"))
def test_go_clients_report_each_loss() -> None:
    began = datetime.now(UTC)
    with (
        running_cluster(3, herd.SECRET) as cluster,
        herd.go_clients(cluster.url, "", "-clients=2", "-lease=3s") as clients,
    ):
        leader = cluster.leader()
        for slot in sorted(range(3), key=lambda slot: slot == leader):
            cluster.kill(slot)
        losses = json.loads(clients.communicate("\n")[0])["losses"]
    assert {it["key"]: it["reason"] for it in losses} == {"herd/0": "expired", "herd/1": "expired"}
    assert all(began < datetime.fromisoformat(it["time"]) < datetime.now(UTC) for it in losses)
