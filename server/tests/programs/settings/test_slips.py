"""Tests that both servers answer a slip in their settings or files in the same way."""

import signal
import subprocess
import textwrap
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest
from cryptography import x509
from ticketing_conformance.polling import eventually
from ticketing_server.authority import new_authority
from ticketing_server.testing import make_certificates

from tests.programs import servers
from tests.programs.secret_files import SECRET
from tests.programs.servers import Server
from tests.programs.tls.certificate_maker import certificates_of

pytestmark = pytest.mark.slow_in_python

type Run = Callable[..., subprocess.CompletedProcess[str]]
CHECK = ("--check", "--listen=127.0.0.1:0")
REVOCATION_LIST = "contains a revocation list, which the server ignores"


@pytest.fixture
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("home")


@pytest.fixture
def run(program: list[str], tmp_path: Path, home: Path) -> Run:
    return partial(servers.run, program, cwd=tmp_path, HOME=str(home))


@pytest.mark.parametrize(
    ("words", "variables"),
    [
        ("--secret-file=~/tk", {}),
        ("--ready-file=~/tk", {}),
        ("--listen=127.0.0.1:0,unix:~/tk", {}),
        ("--tls-key=key", {"TICKETING_TLS_CERT": "$HOME/tk"}),
        ("", {"TICKETING_SECRET": SECRET, "TICKETING_ACCESS_FILE": "${HOME}/tk"}),
        ("certificates ~/tk --host a", {}),
    ],
)
def test_a_path_that_nothing_expanded(
    run: Run, words: str, variables: dict[str, str], home: Path, tmp_path: Path
) -> None:
    done = run(*words.split(), **variables)
    assert done.returncode == 2
    assert "nothing expanded" in done.stderr
    assert f"{home}/tk" in done.stderr
    assert not list(tmp_path.iterdir())


def test_a_path_may_really_have_such_a_name(run: Run, tmp_path: Path) -> None:
    (tmp_path / "~").mkdir()
    (tmp_path / "~/$HOME").write_text(SECRET)
    assert run(*CHECK, "--secret-file=~/$HOME", "--ready-file=ready-$NAME").returncode == 0


def test_the_real_path_does_not_reveal_a_secret(run: Run) -> None:
    done = run(*CHECK, "--secret-file=$PASSWORD", PASSWORD=f"/{SECRET}")
    assert "nothing expanded $PASSWORD" in done.stderr
    assert SECRET not in done.stderr


@pytest.mark.parametrize("flag", ['--listen="127.0.0.1:0"', "--max-lease='5s'"])
def test_the_quotes_in_a_flag_are_named(run: Run, flag: str) -> None:
    assert "without the quotes" in run("--check", flag).stderr


def test_a_byte_order_mark_is_ignored_except_in_a_secret(run: Run) -> None:
    variables = {"\ufeffTICKETING_LISTEN": "\ufeff[::1]:7", "TICKETING_SECRET": f"\ufeff{SECRET}"}
    assert "[::1]:7" in run("--print-settings", "--data-dir=off", **variables).stdout
    assert "count as part of the secret" in run(*CHECK, **variables).stderr
    assert run("certificates", "new", "--host=\ufeffa.example").returncode == 0


def test_a_revocation_list_gets_a_warning(program: list[str], run: Run, tmp_path: Path) -> None:
    made = make_certificates(tmp_path)
    files = {"tls_cert": made.server_cert, "tls_key": made.server_key, "tls_client_ca": made.ca}
    flags = [f"--{name.replace('_', '-')}={path}" for name, path in files.items()]
    assert REVOCATION_LIST not in run(*CHECK, *flags).stderr
    made.ca.write_text(made.ca.read_text() + f"{certificates_of({})['ca']:crl}")
    checked = run(*CHECK, *flags)
    assert checked.returncode == 0
    assert REVOCATION_LIST in checked.stderr
    assert "--tls-client-ca" in checked.stderr
    with Server(program, **{name: str(path) for name, path in files.items()}) as server:
        server.logs(REVOCATION_LIST)
        server.send_signal(signal.SIGHUP)
        eventually(lambda: server.log.count(REVOCATION_LIST) == 2, "the reload warns too")


@pytest.mark.parametrize(("days", "warning"), [(3, "expires on"), (-3, "expired on"), (800, "")])
def test_renewing_gives_the_real_date(run: Run, days: int, warning: str, tmp_path: Path) -> None:
    new_authority("ca", timedelta(days)).save(tmp_path, "ca")
    done = run("certificates", ".", "--host=a", "--renew")
    pems = [(tmp_path / name).read_bytes() for name in ("ca.pem", "server.pem")]
    end = min(x509.load_pem_x509_certificate(pem).not_valid_after_utc for pem in pems).date()
    assert done.returncode == 0
    assert f"They are valid until {end}" in done.stdout
    if warning:
        assert f"warning: the authority in ca.pem {warning} {end}" in done.stderr
    else:
        assert not done.stderr


def test_an_untidy_authority_renews(run: Run, tmp_path: Path) -> None:
    for path in new_authority("ca", timedelta(800)).save(tmp_path, "ca"):
        path.write_text(textwrap.indent(path.read_text(), "  "), "utf-8-sig")
    assert run("certificates", ".", "--host=a", "--renew").returncode == 0
