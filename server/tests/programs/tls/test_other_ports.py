"""Tests certificates on a cluster's ports."""

import re
from pathlib import Path

import pytest
import ticketing.sync
from ticketing_server import certificates
from ticketing_server.cli import main
from ticketing_server.testing import make_certificates

from tests.programs.servers import node_settings, run, running_cluster
from tests.programs.tls.certificate_maker import certificates_of

pytestmark = pytest.mark.slow
SECRET = "0123456789abcdef0123456789abcdef"


def test_what_certificates_prints_starts_a_cluster_and_connects_a_client(
    program: list[str],
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert main(["certificates", str(tmp_path), "--host", "127.0.0.1", "--host", "localhost"]) == 0
    advice = capsys.readouterr().out
    flags = [line for line in advice.splitlines() if line.startswith("  --")]
    settings = {
        flag.replace("-", "_"): str(tmp_path / name)
        for flag, name in re.findall(r"--([a-z-]+) (\S+)", " ".join(flags))
    }
    assert set(settings) == {
        "tls_cert",
        "tls_key",
        "peer_tls_cert",
        "peer_tls_key",
        "peer_tls_ca",
    }
    (line,) = certificates.CLIENT_LINES["Python"]
    assert line in advice
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TICKETING_SECRET", SECRET)
    with running_cluster(
        program, secret=SECRET, tls_client_ca=str(tmp_path / "ca.pem"), **settings
    ) as nodes:
        url = nodes.url.replace("ticketing://", "ticketings://")
        tls = ticketing.sync.TlsOptions("ca.pem", "client.pem", "client.key")
        with ticketing.sync.connect(url, tls=tls) as client:
            token = client.acquire("key").token
    with running_cluster(program, secret=SECRET, **settings) as nodes:
        monkeypatch.setenv("TICKETING_URL", nodes.url.replace("ticketing://", "ticketings://"))
        names = {"ticketing": ticketing.sync}
        exec(line, names)
        with names["client"] as client:
            assert client.acquire("key").token > token


def test_a_revocation_list_gets_a_warning_on_the_other_ports_too(
    program: list[str], tmp_path: Path
) -> None:
    made = make_certificates(tmp_path)
    made.ca.write_text(made.ca.read_text() + f"{certificates_of({})['ca']:crl}")
    words = [f"--{name.replace('_', '-')}={it}" for name, it in node_settings(tmp_path)[0].items()]
    words += [f"--peer-tls-ca={made.ca}", f"--admin-tls-client-ca={made.ca}"]
    for port in ("peer", "admin"):
        words += [f"--{port}-tls-cert={made.server_cert}", f"--{port}-tls-key={made.server_key}"]
    done = run(program, "--check", "--http-listen=off", "--admin-listen=127.0.0.1:0", *words)
    assert done.returncode == 0
    for flag in ("--peer-tls-ca", "--admin-tls-client-ca"):
        assert f"{flag}: '{made.ca}' contains a revocation list" in done.stderr.replace('"', "'")
