"""Tests the contents of the HTTP pages."""

import json
import time

import pytest
from prometheus_client import ProcessCollector
from prometheus_client.metrics_core import Metric
from prometheus_client.parser import text_string_to_metric_families
from ticketing_server.web.assets import load_assets
from ticketing_server.web.status import ITEMS_MAX

from tests.web.http_pages import EVIL, Pages


class TestPages:
    def test_probes(self) -> None:
        pages = Pages()
        assert pages.get("/healthz").status == 200
        assert pages.get("/readyz").status == 200
        pages.state.draining = True
        assert pages.get("/healthz").status == 200
        assert pages.get("/readyz").status == 503
        assert pages.get("/readyz", method="OPTIONS").status == 503

    def test_the_console_loads_nothing_from_other_hosts(self) -> None:
        assets = load_assets()
        assert Pages().get("/").body == assets["/"].body
        assert {"/", "/console/main.js", "/console/console.css", "/console/icon.svg"} <= set(assets)
        for path, asset in assets.items():
            assert Pages().get(path).content_type == asset.content_type
            for outside in (b"http://", b"https://", b"//cdn", b"@import", b"url("):
                assert outside not in asset.body.replace(b"http://www.w3.org/2000/svg", b"")
            policy = dict(asset.headers)["Content-Security-Policy"]
            assert "default-src 'none'" in policy
            assert "require-trusted-types-for 'script'" in policy
            assert "unsafe" not in policy

    def test_the_console_asks_with_get_and_acts_with_post(self) -> None:
        assert Pages().get("/console/keys?text=a%20b").body == b"keys {'text': 'a b'}"
        assert Pages().get("/console/release?key=k", method="POST").body == b"release {'key': 'k'}"
        assert Pages().get("/console/release?key=k").status == 405
        assert Pages().get("/console/keys", method="POST").status == 405
        assert Pages().get("/console/dashboard.html").status == 404


class TestStatus:
    def test_no_client_id_is_shown(self) -> None:
        """The status page doesn't reveal client ids.

        An attacker could use a client's id to connect with the highest possible connection number.
        The server would then reject all of the real client's connections as outdated.
        """
        assert str(2**63).encode() not in Pages().get("/status").body

    def test_shows_counts_tickets_and_waiters(self) -> None:
        shown = json.loads(Pages().get("/status").body)
        assert shown["tickets"] == 1
        assert shown["waiters"] == 2
        assert shown["connections_by_language"] == {"go": 3, "other": 1}
        assert shown["all_listed"] is True
        (ticket,) = shown["tickets_listed"]
        assert ticket["token"] == "18446744073709551615"
        assert ticket["keys"][0] == "a\\x20b\\x0a"
        assert (ticket["held_s"], ticket["left_s"], ticket["connected"]) == (1.5, 2.0, False)
        assert [w["state"] for w in shown["waiters_listed"]] == ["attached", "detached"]
        assert [w["left_s"] for w in shown["waiters_listed"]] == [None, 5.0]
        assert shown["contended_keys"] == [
            {"key": "a\\x20b\\x0a", "waits": 3, "total_wait_s": 2.5, "gave_up": 1}
        ]

    def test_a_full_table_is_cut_and_says_so(self) -> None:
        pages = Pages()
        pages.dispatcher.waiters *= ITEMS_MAX
        shown = json.loads(pages.get("/status").body)
        assert len(shown["waiters_listed"]) == ITEMS_MAX
        pages.dispatcher.tickets.clear()
        assert json.loads(pages.get("/status").body)["all_listed"] is False


def samples(pages: Pages) -> dict[tuple[str, tuple[tuple[str, str], ...]], float]:
    """Return every sample from /metrics, indexed by name and sorted labels."""
    text = pages.get("/metrics", accept="text/plain").body.decode()
    return {
        (sample.name, tuple(sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


class TestMetrics:
    def test_values(self) -> None:
        found = samples(Pages())
        expected = {
            ("ticketing_build_info", (("engine", "python"), ("version", "0.1.0"))): 1,
            ("ticketing_requests_total", (("op", "acquire"), ("result", "granted"))): 5,
            ("ticketing_errors_total", (("code", "auth_failed"),)): 4,
            ("ticketing_grants_total", (("path", "immediate"),)): 3,
            ("ticketing_grants_total", (("path", "handoff"),)): 2,
            ("ticketing_tickets_ended_total", (("reason", "lease_over"),)): 1,
            ("ticketing_tickets", ()): 1,
            ("ticketing_held_keys", ()): 2,
            ("ticketing_waiters", (("state", "attached"),)): 1,
            ("ticketing_waiters", (("state", "detached"),)): 1,
            ("ticketing_longest_queue_waiters", ()): 2,
            ("ticketing_oldest_waiter_age_seconds", ()): 1,
            ("ticketing_wait_seconds_bucket", (("le", "0.001"), ("result", "granted"))): 1,
            ("ticketing_wait_seconds_bucket", (("le", "1.0"), ("result", "granted"))): 3,
            ("ticketing_wait_seconds_bucket", (("le", "+Inf"), ("result", "granted"))): 6,
            ("ticketing_wait_seconds_count", (("result", "granted"),)): 6,
            ("ticketing_wait_seconds_sum", (("result", "granted"),)): 7,
            ("ticketing_hold_seconds_count", ()): 5,
            (
                "ticketing_connections",
                (("language", "go"), ("protocol", "4"), ("transport", "tls")),
            ): 1,
            ("ticketing_handshakes", ()): 1,
            ("ticketing_connections_closed_total", (("reason", "eof"),)): 9,
            ("ticketing_handshake_failures_total", (("reason", "auth_failed"),)): 4,
            ("ticketing_limit", (("resource", "connections"),)): 77,
            ("ticketing_limit", (("resource", "lease_seconds"),)): 86_400,
            ("ticketing_received_bytes_total", ()): 100,
            ("ticketing_sent_bytes_total", ()): 200,
            ("ticketing_loop_lag_seconds", ()): 0.25,
            ("ticketing_draining", ()): 0,
        }
        assert {name: found.get(name) for name in expected} == expected

    def test_the_process_is_there_and_certificates_only_with_tls(self) -> None:
        pages = Pages()
        names = {name for name, _ in samples(pages)}
        assert "process_resident_memory_bytes" in names
        assert "ticketing_certificate_expiry_timestamp_seconds" not in names
        pages.state.certificate_expiry_unix_s = {"server": 1_900_000_000.0}
        labels = (("use", "server"),)
        name = "ticketing_certificate_expiry_timestamp_seconds"
        assert samples(pages)[name, labels] == 1_900_000_000

    def test_open_files_are_not_counted_again_for_each_request(
        self, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """Process metrics are cached between requests.

        Collecting them is expensive when many clients are connected. Without the cache, anyone
        could slow the server down by requesting them repeatedly.
        """
        counted: list[None] = []

        def collect(_: ProcessCollector) -> list[Metric]:
            counted.append(None)
            until_s = time.thread_time() + 0.05
            while time.thread_time() < until_s:
                pass
            return []

        monkeypatch.setattr(ProcessCollector, "collect", collect)
        pages = Pages()
        for _ in range(3):
            assert pages.get("/metrics").status == 200
        assert len(counted) == 1

    def test_no_key_label_or_token_is_a_label(self) -> None:
        body = Pages().get("/metrics").body
        for secret in (EVIL.encode(), b"18446744073709551615", b"w;go", b"127.0.0.1"):
            assert secret not in body

    def test_open_metrics_where_it_is_asked_for(self) -> None:
        answer = Pages().get("/metrics", accept="application/openmetrics-text; version=1.0.0")
        assert answer.content_type.startswith("application/openmetrics-text")
        assert answer.body.endswith(b"# EOF\n")
