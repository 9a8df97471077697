"""Evaluates the alert rules with promtool, for servers that share one Prometheus job."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from containers import DEPLOY
from ticketing_server.web import metrics_gen

pytestmark = pytest.mark.skipif(
    shutil.which("promtool") is None, reason="no promtool in PATH (Debian: prometheus)"
)
type Series = dict[str, str]
"""The values of each series, in promtool's notation, with a sample per minute."""
ZERO, ONE, GONE = "0x20", "1x20", "1 1 stale"
BUILD = 'version="1", engine="rust"'
OWN_LABELS = {
    it.name: set(it.labels)
    for it in vars(metrics_gen).values()
    if isinstance(it, metrics_gen.Definition)
} | {"up": set(), "ticketing_wal_fsync_duration_seconds_bucket": {"le"}}


def name(metric: str, instance: str, labels: str = "") -> str:
    # The rules list a metric's own labels, so a new one may break them.
    assert set(re.findall(r"(\w+)=", labels)) == OWN_LABELS[metric], metric
    return f'{metric}{{job="ticketing", instance="{instance}", {labels}}}'


def server(instance: str, *, is_up: bool = True) -> Series:
    return {
        name("up", instance): ONE if is_up else "1 1 0x18",
        name("ticketing_build_info", instance, BUILD): ONE if is_up else GONE,
        name("ticketing_ready", instance): ONE if is_up else GONE,
    }


def cluster(prefix: str, down: tuple[int, ...] = (), leader: int = 0) -> Series:
    """Return three nodes. One leads if a majority is up."""
    found: Series = {}
    has_leader = len(down) < 2
    for slot in range(3):
        instance, is_up = f"{prefix}{slot}", slot not in down
        found |= server(instance, is_up=is_up)
        info = name("ticketing_raft_cluster_info", instance, f'cluster_id="{prefix}"')
        found[info] = ONE if is_up else GONE
        if not is_up:
            continue
        found[name("ticketing_raft_has_leader", instance)] = ONE if has_leader else ZERO
        leads = has_leader and slot == leader
        found[name("ticketing_raft_is_leader", instance)] = ONE if leads else ZERO
        for peer in {0, 1, 2} - {slot}:
            peer_up = name("ticketing_raft_peer_up", instance, f'peer="{peer}"')
            found[peer_up] = ZERO if peer in down else ONE
    return found


def on_all_nodes(metric: str, values: str, labels: str = "") -> Series:
    return cluster("b") | {name(metric, f"b{slot}", labels): values for slot in range(3)}


def without(instance: str, series: Series) -> Series:
    """Return the series that are left if Prometheus can't reach one server."""
    return {key: values for key, values in series.items() if f'"{instance}", ' not in key}


def clients(redirected: str, welcomed: str = ZERO, leader_changes: str = ZERO) -> Series:
    """Return a cluster in which a follower sends new clients to the leader."""
    return cluster("b") | {
        name("ticketing_redirected_clients_total", "b1"): redirected,
        name("ticketing_leader_welcomes_total", "b0"): welcomed,
        name("ticketing_leader_welcomes_total", "b1"): ZERO,
        name("ticketing_raft_leader_changes_total", "b0"): leader_changes,
    }


def log(pending: str, commit_index: str) -> Series:
    return server("c") | {
        name("ticketing_raft_proposals_pending", "c"): pending,
        name("ticketing_raft_commit_index", "c"): commit_index,
    }


def refuses_clients(instance: str) -> Series:
    labels = 'reason="too_many_connections"'
    return {name("ticketing_handshake_failures_total", instance, labels): "0+5x20"}


def lag(values: str, peer: int = 2) -> Series:
    return {name("ticketing_raft_peer_lag_entries", "b0", f'peer="{peer}"'): values}


def syncs(instance: str, *, fast: int, slow: int) -> Series:
    """Return the histogram of a disk, from the numbers of its syncs in each minute."""
    metric = "ticketing_wal_fsync_duration_seconds_bucket"
    counts = {"0.01": fast, "1": fast + slow, "+Inf": fast + slow}
    return {name(metric, instance, f'le="{le}"'): f"0+{count}x20" for le, count in counts.items()}


RETURNING = {name("ticketing_returning_clients", "b1"): ONE}
NOBODY_LEADS = {name("ticketing_raft_is_leader", "b0"): ZERO}
STUCK = "ticketing_stuck_tickets"
CASES: dict[str, tuple[Series, dict[str, int]]] = {
    "all is well": (cluster("b") | server("c"), {}),
    "a node is down": (cluster("b", down=(2,)), {"TicketingNodeDown": 1}),
    "a majority is down": (cluster("b", down=(1, 2)), {"TicketingNoLeader": 1}),
    "a cluster is down": (cluster("b", down=(0, 1, 2)), {"TicketingUnreachable": 3}),
    "a single server is down": (server("c", is_up=False), {"TicketingUnreachable": 1}),
    "grants are paused": (
        on_all_nodes("ticketing_grants_paused_seconds", "9000-60x20", 'reason="restore"'),
        {"TicketingGrantsPaused": 1},
    ),
    "a server is not ready": (
        server("c") | {name("ticketing_ready", "c"): ZERO},
        {"TicketingNotReady": 1},
    ),
    "a file can't be loaded": (
        server("c") | {name("ticketing_reload_failing", "c", 'file="access-file"'): ONE},
        {"TicketingReloadFailing": 1},
    ),
    "a file is being replaced": (
        server("c") | {name("ticketing_reload_failing", "c", 'file="tls"'): "0x9 1 0x9"},
        {},
    ),
    "one burst of overload": (
        on_all_nodes("ticketing_requests_total", "0x7 5x12", 'result="overloaded", op="acquire"'),
        {"TicketingOverloaded": 1},
    ),
    "a single server refuses new clients": (
        server("c") | refuses_clients("c"),
        {"TicketingOverloaded": 1},
    ),
    "a leader refuses new clients": (
        clients("0+5x20") | RETURNING | refuses_clients("b0"),
        {"TicketingOverloaded": 1},
    ),
    "a follower refuses new clients, and the leader is blocked": (
        cluster("b") | RETURNING | refuses_clients("b2"),
        {"TicketingOverloaded": 1, "TicketingLeaderUnreachable": 1},
    ),
    "a follower stays behind": (cluster("b") | lag("50000x20"), {"TicketingFollowerBehind": 1}),
    "a new leader reports a lag": (cluster("b") | lag("_x9 50000x10"), {}),
    "a node that is down falls behind": (
        cluster("b", down=(2,)) | lag("50000x20"),
        {"TicketingNodeDown": 1},
    ),
    "requests pile up": (log("20000x20", "7+100x20"), {"TicketingProposalsPending": 1}),
    "a crowd returns after a restart": (log("_x9 20000x10", "_x9 7+100x10"), {}),
    "a long wait": (
        on_all_nodes("ticketing_oldest_waiter_age_seconds", "700x20"),
        {"TicketingLongWait": 1},
    ),
    "leases run out": (
        on_all_nodes("ticketing_tickets_ended_total", "0+1x20", 'reason="lease_over"'),
        {"TicketingLeasesRunOut": 1},
    ),
    "a long hold": (on_all_nodes("ticketing_oldest_ticket_age_seconds", "3600+60x20"), {}),
    "a stuck ticket": (on_all_nodes(STUCK, ONE), {"TicketingKeyStuck": 1}),
    "a stuck ticket in memory mode": (
        server("c") | {name(STUCK, "c"): ONE},
        {"TicketingKeyStuck": 1},
    ),
    "a stuck ticket has ended": (on_all_nodes(STUCK, "1x8 0x11"), {}),
    "a node has missed the end of a stuck ticket": (
        on_all_nodes(STUCK, ZERO) | {name(STUCK, "b2"): ONE, name("ticketing_ready", "b2"): ZERO},
        {"TicketingNotReady": 1},
    ),
    "a client keeps coming back": (cluster("b") | RETURNING, {"TicketingLeaderUnreachable": 1}),
    "the leader is closed to Prometheus too": (
        without("b0", cluster("b")) | RETURNING,
        {"TicketingLeaderUnreachable": 1},
    ),
    "new clients don't arrive": (clients("0+5x20"), {"TicketingLeaderUnreachable": 1}),
    "new clients arrive": (clients("0+5x20", welcomed="0+5x20"), {}),
    "single new clients give up": (clients("0x8 1 2x10"), {}),
    "new clients went to an earlier leader": (clients("0+5x20", leader_changes="0x9 1x10"), {}),
    "the leader's count of welcomes is missing": (clients("0+5x20", welcomed="_x20"), {}),
    "the followers name a leader that can't serve": (
        cluster("b") | NOBODY_LEADS | RETURNING,
        {"TicketingNoLeader": 1},
    ),
    "Prometheus can't reach the leader": (without("b0", cluster("b")), {}),
    "a long round trip": (
        on_all_nodes("ticketing_raft_peer_round_trip_seconds", "0.16x20", 'peer="1"'),
        {"TicketingRoundTripLong": 1},
    ),
    "a short round trip": (
        on_all_nodes("ticketing_raft_peer_round_trip_seconds", "0.1x20", 'peer="1"'),
        {},
    ),
    "replicas differ": (
        on_all_nodes("ticketing_raft_comparisons_total", "0+9x20", 'peer="1", result="different"'),
        {"TicketingReplicasDiffer": 3},
    ),
    "the replica that differed was replaced": (
        on_all_nodes("ticketing_raft_comparisons_total", "0 9x19", 'peer="1", result="different"')
        | on_all_nodes("ticketing_raft_comparisons_total", "0+9x20", 'peer="1", result="same"'),
        {},
    ),
    "a disk is nearly full": (
        server("c") | {name("ticketing_wal_room_bytes", "c"): "2e8x7 9e7x12"},
        {"TicketingLogGrows": 1},
    ),
    "nothing is committed": (log("3x20", "7x20"), {"TicketingNothingCommitted": 1}),
    "a busy log": (log("3x20", "7+100x20"), {}),
    "an idle log": (log(ZERO, "7x20"), {}),
    "a scrape meets the first request": (log("0x8 1 _x10", "7x9 _x10"), {}),
}


@pytest.mark.parametrize("case", CASES)
def test_a_healthy_cluster_hides_no_alert_of_another(case: str, tmp_path: Path) -> None:
    expect(*CASES[case], tmp_path)


def placed(series: Series, place: str) -> Series:
    """Return the series as they are in one of several Kubernetes clusters.

    Each pod gets a label of its own too, as from a PodMonitor.
    """
    labels = rf'instance="\1", pod="\1", cluster="{place}"'
    renamed = {re.sub(r'instance="(\w+)"', labels, key): values for key, values in series.items()}
    return {key.replace('cluster_id="b', f'cluster_id="{place}'): it for key, it in renamed.items()}


HEALTHY = on_all_nodes(STUCK, ZERO) | cluster("b", leader=1) | server("c")


@pytest.mark.parametrize("case", CASES)
def test_a_healthy_namesake_neither_hides_nor_shares_an_alert(case: str, tmp_path: Path) -> None:
    series, firing = CASES[case]
    expect(placed(series, "east") | placed(HEALTHY, "west"), firing, tmp_path)


@pytest.mark.parametrize("case", [case for case, (_, firing) in CASES.items() if firing])
def test_namesakes_in_the_same_trouble_each_get_their_alerts(case: str, tmp_path: Path) -> None:
    series, firing = CASES[case]
    twice = {alert: 2 * count for alert, count in firing.items()}
    expect(placed(series, "east") | placed(series, "west"), twice, tmp_path)


@pytest.mark.parametrize(
    "case", ["all is well", "a node is down", "a cluster is down", "a single server is down"]
)
def test_a_label_that_up_lacks_changes_no_alert(case: str, tmp_path: Path) -> None:
    """Prometheus doesn't apply `metric_relabel_configs` to `up`."""
    series, firing = CASES[case]
    relabelled = {
        key if key.startswith("up{") else key.replace("{", '{team="x", '): values
        for key, values in series.items()
    }
    expect(relabelled, firing, tmp_path)


def test_a_fast_disk_does_not_hide_its_slow_namesake(tmp_path: Path) -> None:
    slow, fast = syncs("c", fast=0, slow=10), syncs("c", fast=10_000, slow=0)
    check = {
        "expr": 'count by (cluster) (ALERTS{alertname="TicketingDiskSlow", alertstate="firing"})',
        "eval_time": "15m",
        "exp_samples": [{"labels": '{cluster="east"}', "value": 1}],
    }
    evaluate(placed(slow, "east") | placed(fast, "west"), [check], tmp_path)


def test_a_namesake_does_not_stand_in_for_a_dropped_cluster(tmp_path: Path) -> None:
    series = placed(life("b0", "bbb."), "east") | placed(life("b0", "b"), "west")
    expect(series, {"TicketingClusterMissing": 1}, tmp_path)


STUCK_NODES: dict[str, list[str]] = {
    "the leader is killed": ["11111-", "1", "1"],
    "the leader returns from a snapshot": ["11111--0", "1", "1"],
    "a single server restarts": ["11111--1"],
}
"""Each node's gauge, with one character per 15 s. During a `-` the node is down."""


@pytest.mark.parametrize("case", STUCK_NODES)
def test_the_alert_for_a_stuck_ticket_has_no_gap(case: str, tmp_path: Path) -> None:
    series: Series = {}
    for slot, gauge in enumerate(STUCK_NODES[case]):
        values = " ".join(gauge.ljust(20, gauge[-1])).replace("-", "stale")
        series[name(STUCK, f"b{slot}")] = values
        info = name("ticketing_raft_cluster_info", f"b{slot}", 'cluster_id="b"')
        series[info] = series[name("ticketing_ready", f"b{slot}")] = values.replace("0", "1")
    checks = [
        {
            "expr": 'count by (cluster_id) (ALERTS{alertname="TicketingKeyStuck"})',
            "eval_time": f"{15 * step}s",
            "exp_samples": [{"labels": '{cluster_id="b"}', "value": 1}],
        }
        for step in range(20)
    ]
    evaluate(series, checks, tmp_path, step="15s")


def life(instance: str, minutes: str) -> Series:
    """Return the series of a target, from one character a minute. The last one lasts for ever.

    A letter is the node's cluster id, and `?` an empty id. During a `-` the node is down, and
    during a `.` service discovery doesn't list it.
    """

    def samples(value_of: dict[str, str]) -> str:
        values = [value_of.get(it, "stale") for it in minutes.ljust(MINUTES, minutes[-1])]
        return " ".join(values)

    ids = set(minutes) - set("-.")
    found = {name("up", instance): samples(dict.fromkeys(ids, "1") | {"-": "0"})}
    for it in ids:
        labels = f'cluster_id="{it.strip("?")}"'
        found[name("ticketing_raft_cluster_info", instance, labels)] = samples({it: "1"})
    return found


MINUTES = 75
LIVES: dict[str, tuple[list[str], range]] = {
    "a cluster is dropped": (["bbb."] * 3, range(4, 62)),
    "a durable single server is dropped": (["bbb."], range(4, 62)),
    "a cluster is dropped for two minutes": (["bbb..b"] * 3, range(4, 5)),
    "a cluster is restored at new addresses": (["bbb."] * 3 + ["...c"] * 3, range(4, 62)),
    "discovery misses one scrape": (["bbb.b"] * 3, range(0)),
    "each node restarts": (["bb--b", "bbbb--b", "bbbbbb--b"], range(0)),
    "each node restarts at a new address": (
        ["bb.", "bbbb.", "bbbbbb.", "...b", ".....b", ".......b"],
        range(0),
    ),
    "a node is replaced": (["bb--?b", "b", "b"], range(0)),
    "a node is replaced at a new address": (["bb-.", "b", "b", "....?b"], range(0)),
    "a cluster is restored on the same targets": (["bb---c", "bb----?c", "bb----?c"], range(0)),
    "a cluster is down, but still listed": (["bbb-"] * 3, range(0)),
    "a node that never joined is dropped": (["???."], range(0)),
}
"""What happens to each target, and the minutes in which TicketingClusterMissing must fire."""


@pytest.mark.parametrize("case", LIVES)
def test_a_cluster_that_discovery_drops_is_reported_for_an_hour(case: str, tmp_path: Path) -> None:
    targets, firing = LIVES[case]
    series = life("other", "a")
    for number, minutes in enumerate(targets):
        series |= life(f"node{number}", minutes)
    alerts = 'ALERTS{alertname="TicketingClusterMissing", alertstate="firing"}'
    checks = [
        {
            "expr": f"count by (cluster_id) ({alerts})",
            "eval_time": f"{minute}m",
            "exp_samples": [{"labels": '{cluster_id="b"}', "value": 1}] * (minute in firing),
        }
        # Whether a range includes its first instant depends on the version of Prometheus.
        for minute in range(MINUTES)
        if minute != 62
    ]
    evaluate(series, checks, tmp_path)


def node_for_days(instance: str, cluster_id: str, *, back_at: int = 100) -> Series:
    """Return a sample per hour of a server that is down from hour 3 to the hour `back_at`."""
    up, info = f"1x2 0x{back_at - 4} 1x100", f"1x2 _x{back_at - 3} 1x100"
    found = {
        name("up", instance): up,
        name("ticketing_build_info", instance, BUILD): info,
        name("ticketing_ready", instance): info,
    }
    if cluster_id:
        found[name("ticketing_raft_cluster_info", instance, f'cluster_id="{cluster_id}"')] = info
    return found


def test_a_dead_server_is_reported_until_it_or_its_cluster_returns(tmp_path: Path) -> None:
    series = (
        node_for_days("single", "")
        | node_for_days("b0", "b", back_at=60)
        | node_for_days("b1", "b")
        | node_for_days("c0", "c", back_at=10)
        | node_for_days("c1", "c")
        | {name("up", "another-program"): "0x100"}
    )
    alerts = 'ALERTS{alertname="TicketingUnreachable", alertstate="firing"}'
    firing = {20: ["single", "b0", "b1"], 55: ["single", "b0", "b1"], 90: ["single"]}
    checks = [
        {
            "expr": f"count by (instance) ({alerts})",
            "eval_time": f"{hour}h",
            "exp_samples": [{"labels": f'{{instance="{it}"}}', "value": 1} for it in instances],
        }
        for hour, instances in firing.items()
    ]
    evaluate(series, checks, tmp_path, step="1h")


def expect(series: Series, firing: dict[str, int], tmp_path: Path) -> None:
    """Check which alerts fire after ten minutes, beside a healthy cluster."""
    check = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "10m",
        "exp_samples": [
            {"labels": f'{{alertname="{alert}"}}', "value": count}
            for alert, count in firing.items()
        ],
    }
    evaluate(cluster("a") | series, [check], tmp_path)


def evaluate(series: Series, checks: list[dict], tmp_path: Path, step: str = "1m") -> None:
    inputs = [{"series": key, "values": text} for key, text in series.items()]
    tests = [{"interval": step, "input_series": inputs, "promql_expr_test": checks}]
    path = tmp_path / "cases.json"
    rules = [str(DEPLOY / "monitoring/alerts.yaml")]
    path.write_text(json.dumps({"rule_files": rules, "evaluation_interval": step, "tests": tests}))
    command = ["promtool", "test", "rules", str(path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
