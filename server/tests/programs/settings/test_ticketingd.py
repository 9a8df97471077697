"""Tests the ticketingd command against the reference's settings, metrics and log format.

The conformance harness tests the protocol. The variable TICKETINGD names a build to use.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.error import HTTPError

import pytest
import ticketing.sync
from cryptography import x509
from prometheus_client.parser import text_string_to_metric_families
from ticketing_server.driver.environment import clean_environment
from ticketing_server.settings.table import SETTINGS, Setting
from ticketing_server.testing import ServerBroken, ServerProcess, free_ports, make_certificates

from tools.environments import ROOT

pytestmark = pytest.mark.slow

IMAGE = ROOT / "deploy" / "Dockerfile.ticketingd"
SECRET = "what-the-clients-of-a-test-know"
WAIT_S = 60 * float(os.environ.get("TEST_TIME_SCALE", "1"))
Run = Callable[..., subprocess.CompletedProcess[str]]
Start = Callable[..., ServerProcess]
NODE = {
    "TICKETING_CLUSTER": ",".join(f"n{slot}:1/n{slot}:2" for slot in range(5)),
    "TICKETING_SLOT": "0",
    "TICKETING_DATA_DIR": "data",
    "TICKETING_CLUSTER_SECRET": SECRET,
}
NEEDS = dict.fromkeys(("failover-grace", "cluster", "slot", "peer-listen", "advertise"), NODE)
"""The variables without which a setting is refused."""


@pytest.fixture
def run(program: str, tmp_path: Path) -> Run:
    def run(*words: str, **variables: str) -> subprocess.CompletedProcess[str]:
        env, command = clean_environment() | variables, [program, *words]
        return subprocess.run(
            command, env=env, cwd=tmp_path, capture_output=True, text=True, timeout=WAIT_S
        )

    return run


@pytest.fixture
def start(program: str) -> Iterator[Start]:
    with ExitStack() as stack:

        def start(before: tuple[str, ...] = (), **settings: str) -> ServerProcess:
            server = stack.enter_context(closing(ServerProcess(**settings)))
            server.program = [*before, program]
            server.start()
            return server

        yield start


def eventually(holds: Callable[[], object]) -> None:
    give_up_s = time.monotonic() + WAIT_S
    while not holds():
        assert time.monotonic() < give_up_s
        time.sleep(0.05)


def lock_once(url: str, **options: object) -> None:
    with ticketing.sync.connect(url, **options) as client, client.acquire("a key") as ticket:
        assert ticket.token > 0


def samples(server: ServerProcess) -> dict[tuple[str, ...], float]:
    return {
        (sample.name, family.type, *sorted(map("=".join, sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(server.get("/metrics"))
        for sample in family.samples
    }


@pytest.mark.parametrize("setting", SETTINGS, ids=lambda setting: setting.name)
def test_a_setting_is_supported_or_refused(run: Run, setting: Setting) -> None:
    rows = [line.split() for line in run("--print-settings").stdout.splitlines()]
    defaults = {name: value for name, value, _ in rows}
    if setting.name not in defaults:
        for called, done in (
            (setting.flag, run(setting.flag, setting.example)),
            (setting.env, run(**{setting.env: setting.example})),
        ):
            assert done.returncode == 2
            assert re.search(rf"{called} is not supported.* use ticketing-server", done.stderr)
        return
    assert defaults[setting.name] == (setting.default or "-")
    if setting.takes == "the path of a file" or setting.name == "data-dir":
        return
    bounds = [int(n.replace(",", "")) for n in re.findall(r"\d[\d,]*", setting.takes)]
    edges = [str(bound + step) for bound in bounds for step in (-1, 0, 1)]
    durations = ["0", "1ms", "1500ms", "1h", "61m", "1d", "25h", "30d", "31d", "4294967295ms"]
    for text in [setting.example, "off", "x", "[::1]:1", "::1:1", "unix:/s", *edges, *durations]:
        try:
            value = setting.parse(text)
        except ValueError:
            code = 2
        else:
            # The reference checks this minimum after parsing, because it depends on the mode.
            code = 2 if setting.name == "max-memory" and value < 128 << 20 else 0
        safe = {"TICKETING_SECRET": SECRET, "TICKETING_RESTART_GRACE": "0"}
        safe |= NEEDS.get(setting.name, {})
        done = run("--print-settings", **safe | {setting.env: f" {text}\r"})
        assert done.returncode == code, (text, done.stderr)


@pytest.mark.parametrize(
    ("words", "variables", "cause"),
    [
        ("--listen=0.0.0.0:0 --restart-grace=0", {}, "needs a secret"),
        ("--listen=locks.invalid:0", {"TICKETING_SECRET": SECRET}, "a value for --restart-grace"),
        ("--listen-v3=127.0.0.1:0", NODE, "must keep all nodes on ticketing-server"),
        ("", {"export TICKETING_LOOP": "asyncio"}, "remove the setting"),
        ("--cluster-secret-file=absent", NODE, "are both set"),
        ("--advertise=a..b:1", NODE, "must be one address"),
        ("--advertise=a:1,b:1", NODE, "must be one address"),
        ("", {"TICKETING_SECRET": SECRET + "\r"}, "carriage return"),
        ("", {"TICKETING_MAX_LEASE": '"5s"'}, "contains quotes"),
        ("", {"TICKETING_MAX_LEASE": f"5s\rTICKETING_SECRET={SECRET}"}, "more lines"),
        ("--secret-file=absent", {}, "No such file"),
        ("--secret-file=absent", {"TICKETING_SECRET": SECRET}, "are both set"),
        ("--access-file=absent", {}, "the server has none"),
        ("--access-file=absent", {"TICKETING_SECRET": SECRET}, "No such file"),
        ("--max-leas=5s", {}, "did you mean --max-lease?"),
        ("--max-lease=5s --max-lease=6s", {}, "only have one value"),
        ("--tls-cert=absent", {}, "missing: --tls-key"),
        ("--ready-file=absent/ready", {}, "a directory that exists"),
    ],
)
def test_wrong_settings(run: Run, words: str, variables: dict[str, str], cause: str) -> None:
    done = run("--print-settings", *words.split(), **variables)
    assert done.returncode == 2
    assert cause in done.stderr
    assert SECRET not in done.stderr


def test_check(run: Run, start: Start, tmp_path: Path) -> None:
    assert run("--check", "--listen=127.0.0.1:0").stdout == "ticketingd would start\n"
    taken = run("--check", "--listen={}:{}".format(*start().address), "--http-listen=off")
    assert taken.returncode == 3
    files = make_certificates(tmp_path)
    tls = (f"--tls-cert={files.server_cert}", f"--tls-key={files.client_key}")
    mismatch = run("--check", "--listen=127.0.0.1:0", *tls)
    assert mismatch.returncode == 2
    assert "does not belong to" in mismatch.stderr


def test_the_metrics_are_those_of_the_reference(start: Start, tmp_path: Path) -> None:
    files = make_certificates(tmp_path)
    listen = f"unix:{tmp_path}/socket"
    tls = {"tls_cert": str(files.server_cert), "tls_key": str(files.server_key)}
    tls["tls_client_ca"] = str(files.ca)
    found = []
    with ServerProcess(listen=f"{listen}2", **tls) as reference:
        for server in (start(listen=listen, **tls), reference):
            with ticketing.sync.connect(server.url) as client, client.acquire("a key"):
                found.append(samples(server))
    ours, theirs = ({k: v for k, v in each.items() if "build_info" not in k[0]} for each in found)
    assert {key for key in theirs if key[0].startswith("ticketing_")} <= ours.keys()
    assert ours.keys() <= theirs.keys()
    for key, value in ours.items():
        if not re.match("process_|ticketing_(loop_lag|oldest_ticket|received|sent)", key[0]):
            assert value == theirs[key], key
    expiry = x509.load_pem_x509_certificate(files.ca.read_bytes()).not_valid_after_utc.timestamp()
    assert expiry in ours.values()


def test_the_pages(start: Start) -> None:
    server = start()
    assert (server.get("/healthz"), server.get("/readyz?a=b")) == ("ok\n", "ready\n")
    for page, advice in (("/", b"--http-host"), ("/status", b"--http-token-file")):
        with pytest.raises(HTTPError, match="404") as missing:
            server.get(page)
        with missing.value:
            assert advice in missing.value.read()
    host, _, port = server.values("http-listen")[0].rpartition(":")
    with ExitStack() as stack:
        for _ in range(200):
            stack.enter_context(socket.create_connection((host, int(port))))
        assert all("ticketing_ready 1" in server.get("/metrics") for _ in range(30))


def test_a_changed_secret_file_is_used_without_a_signal(start: Start, tmp_path: Path) -> None:
    (path := tmp_path / "secrets").write_text(f"old {SECRET}\n")
    server = start(secret_file=str(path))
    with ticketing.sync.connect(server.url, secret=SECRET):
        path.write_text(f"new {SECRET}-2\n")
        eventually(lambda: "reloaded what=secrets names=new" in server.log)
        assert "secret_removed" in server.log
    lock_once(server.url, secret=f"{SECRET}-2")
    assert SECRET not in server.log


@pytest.mark.parametrize(
    ("secrets", "rules", "cause"),
    [
        (f"a {SECRET}\nb {SECRET}-2\n", "a a/\n", "the secret 'b' has no rule"),
        (f"a {SECRET}\nb {SECRET}\n", "a a/\nb *\n", "'a' and 'b' are the same secret"),
        (f"a {SECRET}\n", f"a {SECRET}\n", "is this the secret file?"),
    ],
)
def test_files_that_contradict_each_other(
    run: Run, tmp_path: Path, secrets: str, rules: str, cause: str
) -> None:
    (tmp_path / "secrets").write_text(secrets)
    (tmp_path / "rules").write_text(rules)
    done = run("--print-settings", "--secret-file=secrets", "--access-file=rules")
    assert done.returncode == 2
    assert cause in done.stderr
    assert SECRET not in done.stderr


def test_a_malformed_access_file_keeps_the_old_rules_and_a_missing_rule_refuses(
    start: Start, tmp_path: Path
) -> None:
    (secrets := tmp_path / "secrets").write_text(f"team {SECRET}\n")
    (rules := tmp_path / "rules").write_text("team a\nformer *\n")
    server = start(secret_file=str(secrets), access_file=str(rules))
    eventually(lambda: "no secret has the name 'former'" in server.log)
    rules.write_text("team\n")
    eventually(lambda: "line 1: there is no prefix" in server.log)
    lock_once(server.url, secret=SECRET)
    with pytest.raises(ticketing.AuthError, match="forbidden"):
        lock_once(server.url, secret=SECRET, key_prefix="b")
    rules.write_text("former *\n")
    eventually(lambda: "the secret 'team' has no rule" in server.log)
    with pytest.raises(ticketing.AuthError, match="no rule"):
        lock_once(server.url, secret=SECRET)
    eventually(lambda: re.search("forbidden .* secret=team", server.log))


@pytest.mark.parametrize("style", ["text", "json"])
def test_a_key_is_logged_as_the_reference_logs_it(start: Start, style: str) -> None:
    found = []
    with ServerProcess(log_format=style) as reference:
        for server in (start(log_format=style), reference):
            with ticketing.sync.connect(server.url) as client:
                ticket = client.acquire('größe, "x"\n\u202e\\', lease=1.0)
                eventually(lambda server=server: "lease_over" in server.log)
                del ticket  # Until here, the reference kept the client from releasing it.
            (line,) = (line for line in server.log.splitlines() if "lease_over" in line)
            found.append(json.loads(line)["keys"] if style == "json" else line.split('"')[1])
    assert found[0] == found[1]


@pytest.mark.parametrize(("grace", "warns"), [("0", True), ("1h", False)])
def test_a_token_from_before_the_start_is_reported_once_grants_have_begun(
    start: Start, grace: str, warns: bool
) -> None:
    listen = f"127.0.0.1:{free_ports(1)[0]}"
    old = start(listen=listen)
    with ticketing.sync.connect(old.url) as client:
        ticket = client.acquire("key", lease=600.0)
        old.kill()
        new = start(listen=listen, restart_grace=grace)
        with pytest.raises(ticketing.TicketingError):
            ticket.extend(600.0)
    new.terminate()
    pattern = rf"warning grace_too_short keys=key token={ticket.token} .*--restart-grace"
    assert bool(re.search(pattern, new.log)) == warns
    assert "held_s" not in new.log


def test_probes_work_when_clients_have_used_up_the_descriptors(start: Start) -> None:
    server = start(
        before=("sh", "-c", 'ulimit -n 600 && exec "$0" "$@"'),
        max_connections="1",
        max_handshakes="10000000",
    )
    with ExitStack() as stack:
        for _ in range(700):
            stack.enter_context(socket.create_connection(server.address))
        eventually(lambda: "resource=files" in server.log)
        assert server.get("/readyz") == "ready\n"
    lock_once(server.url)


def test_systemd_is_notified(start: Start, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(WAIT_S)
        server = start(before=("env", f"NOTIFY_SOCKET={tmp_path / 'notify'}"))
        assert systemd.recv(99).startswith(b"READY=1")
        server.send_signal(signal.SIGHUP)
        assert [systemd.recv(99).split()[0] for _ in range(2)] == [b"RELOADING=1", b"READY=1"]
        assert server.terminate() == 0
        assert systemd.recv(99).startswith(b"STOPPING=1")


def test_the_health_check_of_the_image(run: Run, start: Start) -> None:
    (check,) = re.findall(r"^HEALTHCHECK .* CMD (.*)", IMAGE.read_text(), re.MULTILINE)
    _, *words = json.loads(check)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    assert run(*words, TICKETING_HTTP_LISTEN=address).returncode == 1
    start(http_listen=address)
    assert run(*words, TICKETING_HTTP_LISTEN=address).returncode == 0


@pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root")
@pytest.mark.parametrize("is_reference", [True, False], ids=["ticketing-server", "ticketingd"])
def test_localhost_needs_no_ipv6(
    request: pytest.FixtureRequest, tmp_path: Path, is_reference: bool
) -> None:
    """The machine has IPv6 turned off, but its hosts file still lists ::1."""
    hosts = tmp_path / "hosts"
    hosts.write_text("::1 localhost\n127.0.0.1 localhost\n")
    script = (
        f"mount --bind {shlex.quote(str(hosts))} /etc/hosts && ip link set lo up"
        ' && ip -6 address flush dev lo && exec "$@"'
    )
    command = ServerProcess.command() if is_reference else [request.getfixturevalue("program")]
    admin = {"admin_listen": "localhost:5229"} if is_reference else {}

    def server_at(listen: str) -> closing[ServerProcess]:
        server = ServerProcess(listen=listen, http_listen="localhost:5228", **admin)
        server.program = ["unshare", "--net", "--mount", "sh", "-c", script, "sh", *command]
        return closing(server)

    with server_at("localhost:5225") as server:
        server.start()
        assert server.values("listen") == ["127.0.0.1:5225"]
    with server_at("[::1]:5225") as server, pytest.raises(ServerBroken, match="assign requested"):
        server.start()
