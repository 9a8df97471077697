"""Tests the ticketingd command against the reference's settings, metrics and log format.

The conformance harness tests the protocol. The variable TICKETINGD names a build to use.
"""

import json
import re
import socket
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from urllib.error import HTTPError

import pytest
import ticketing.sync
from cryptography import x509
from prometheus_client.parser import text_string_to_metric_families
from ticketing_server.settings.table import SETTINGS, Setting
from ticketing_server.testing import free_ports, make_certificates

from tests.programs.marks import only_ticketingd
from tests.programs.secret_files import SECRET
from tests.programs.servers import PYTHON, Server, run
from tools.builds.environments import ROOT

pytestmark = [
    only_ticketingd("They compare its command with the reference's settings, metrics and log."),
]

IMAGE = ROOT / "deploy" / "Dockerfile.ticketingd"
type Start = Callable[..., Server]
NODE = {
    "TICKETING_CLUSTER": ",".join(f"n{slot}:1/n{slot}:2" for slot in range(5)),
    "TICKETING_SLOT": "0",
    "TICKETING_DATA_DIR": "data",
    "TICKETING_CLUSTER_SECRET": SECRET,
}
NEEDS = dict.fromkeys(
    ("failover-grace", "cluster", "slot", "peer-listen", "advertise", "relay"), NODE
)
"""The variables without which a setting is refused."""


@pytest.fixture
def start(program: list[str], stack: ExitStack) -> Start:
    def start(before: tuple[str, ...] = (), **settings: str) -> Server:
        return stack.enter_context(Server([*before, *program], **settings))

    return start


@pytest.fixture(autouse=True)
def _in_a_new_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def lock_once(url: str, **options: object) -> None:
    with ticketing.sync.connect(url, **options) as client, client.acquire("a key") as ticket:
        assert ticket.token > 0


def samples(server: Server) -> dict[tuple[str, ...], float]:
    return {
        (sample.name, family.type, *sorted(map("=".join, sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(server.get("/metrics"))
        for sample in family.samples
    }


@pytest.mark.parametrize("setting", SETTINGS, ids=lambda setting: setting.name)
def test_a_setting_is_supported_or_refused(program: list[str], setting: Setting) -> None:
    printed = run(program, "--print-settings", "--data-dir=data")
    assert printed.returncode == 0, printed.stderr
    rows = [line.split() for line in printed.stdout.splitlines()]
    defaults = {name: value for name, value, _ in rows}
    if setting.name not in defaults:
        for called, done in (
            (setting.flag, run(program, setting.flag, setting.example)),
            (setting.env, run(program, **{setting.env: setting.example})),
        ):
            assert done.returncode == 2
            assert re.search(rf"{called} is not supported.* use ticketing-server", done.stderr)
        return
    if setting.name == "data-dir":
        return
    assert defaults[setting.name] == (setting.default or "-")
    if setting.takes == "the path of a file":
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
        safe = {"TICKETING_SECRET": SECRET, "TICKETING_ALLOW_PLAINTEXT": "on"}
        safe |= {"TICKETING_ADMIN_SECRET": SECRET[::-1], "TICKETING_DATA_DIR": "off"}
        safe |= NEEDS.get(setting.name, {})
        done = run(program, "--print-settings", **safe | {setting.env: f" {text}\r"})
        assert done.returncode == code, (text, done.stderr)


@pytest.mark.parametrize(
    ("words", "variables", "cause"),
    [
        ("--listen=0.0.0.0:0 --restart-grace=0", {}, "needs a secret"),
        ("--listen=locks.invalid:0", {"TICKETING_SECRET": SECRET}, "needs TLS"),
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
def test_wrong_settings(
    program: list[str], words: str, variables: dict[str, str], cause: str
) -> None:
    done = run(program, "--print-settings", *words.split(), **variables)
    assert done.returncode == 2
    assert cause in done.stderr
    assert SECRET not in done.stderr


def test_check(program: list[str], start: Start, tmp_path: Path) -> None:
    assert run(program, "--check", "--listen=127.0.0.1:0").stdout == "ticketingd would start\n"
    listen = "--listen={}:{}".format(*start().address)
    taken = run(program, "--check", listen, "--data-dir=off", "--http-listen=off")
    assert taken.returncode == 3
    files = make_certificates(tmp_path)
    tls = (f"--tls-cert={files.server_cert}", f"--tls-key={files.client_key}")
    mismatch = run(program, "--check", "--listen=127.0.0.1:0", *tls)
    assert mismatch.returncode == 2
    assert "does not belong to" in mismatch.stderr


def test_the_metrics_are_those_of_the_reference(start: Start, tmp_path: Path) -> None:
    files = make_certificates(tmp_path)
    listen = f"unix:{tmp_path}/socket"
    tls = {"tls_cert": str(files.server_cert), "tls_key": str(files.server_key)}
    tls["tls_client_ca"] = str(files.ca)
    found = []
    with Server(PYTHON, listen=f"{listen}2", **tls) as reference:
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
    with ExitStack() as stack:
        for _ in range(200):
            stack.enter_context(socket.create_connection(server.address_of("http-listen")))
        assert all("ticketing_ready 1" in server.get("/metrics") for _ in range(30))


@pytest.mark.parametrize(
    ("secrets", "rules", "cause"),
    [
        (f"a {SECRET}\nb {SECRET}-2\n", "a a/\n", "the secret 'b' has no rule"),
        (f"a {SECRET}\nb {SECRET}\n", "a a/\nb *\n", "'a' and 'b' are the same secret"),
        (f"a {SECRET}\n", f"a {SECRET}\n", "is this the secret file?"),
    ],
)
def test_files_that_contradict_each_other(
    program: list[str], tmp_path: Path, secrets: str, rules: str, cause: str
) -> None:
    (tmp_path / "secrets").write_text(secrets)
    (tmp_path / "rules").write_text(rules)
    done = run(program, "--print-settings", "--secret-file=secrets", "--access-file=rules")
    assert done.returncode == 2
    assert cause in done.stderr
    assert SECRET not in done.stderr


def test_a_malformed_access_file_keeps_the_old_rules_and_a_missing_rule_refuses(
    start: Start, tmp_path: Path
) -> None:
    (secrets := tmp_path / "secrets").write_text(f"team {SECRET}\n")
    (rules := tmp_path / "rules").write_text("team a\nformer *\n")
    server = start(secret_file=str(secrets), access_file=str(rules))
    server.logs("no secret has the name 'former'")
    rules.write_text("team\n")
    server.logs("line 1: there is no prefix")
    lock_once(server.url, secret=SECRET)
    with pytest.raises(ticketing.AuthError, match="forbidden"):
        lock_once(server.url, secret=SECRET, key_prefix="b")
    rules.write_text("former *\n")
    server.logs("the secret 'team' has no rule")
    with pytest.raises(ticketing.AuthError, match="no rule"):
        lock_once(server.url, secret=SECRET)
    server.logs("forbidden .* secret=team")


@pytest.mark.parametrize("style", ["text", "json"])
def test_a_key_is_logged_as_the_reference_logs_it(start: Start, style: str) -> None:
    found = []
    with Server(PYTHON, log_format=style) as reference:
        for server in (start(log_format=style), reference):
            with ticketing.sync.connect(server.url) as client:
                client.acquire('größe, "x"\n\u202e\\', lease=1.0).hand_over()
                server.logs("lease_over")
            (line,) = (line for line in server.log.splitlines() if "lease_over" in line)
            found.append(json.loads(line)["keys"] if style == "json" else line.split('"')[1])
    assert found[0] == found[1]


def test_probes_work_when_clients_have_used_up_the_descriptors(start: Start) -> None:
    server = start(
        before=("sh", "-c", 'ulimit -n 600 && exec "$0" "$@"'),
        max_connections="1",
        max_handshakes="10000000",
    )
    with ExitStack() as stack:
        for _ in range(700):
            stack.enter_context(socket.create_connection(server.address))
        server.logs("resource=files")
        assert server.get("/readyz") == "ready\n"
    lock_once(server.url)


def test_the_health_check_of_the_image(program: list[str], start: Start) -> None:
    (check,) = re.findall(r"^HEALTHCHECK .* CMD (.*)", IMAGE.read_text(), re.MULTILINE)
    _, *words = json.loads(check)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    assert run(program, *words, TICKETING_HTTP_LISTEN=address).returncode == 1
    start(http_listen=address)
    assert run(program, *words, TICKETING_HTTP_LISTEN=address).returncode == 0
