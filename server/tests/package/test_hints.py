"""Runs the commands that the programs suggest, in a shell whose PATH lacks the programs."""

import re
import shlex
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server.driver.environment import clean_environment
from ticketing_server.settings import hints
from ticketing_server.testing import ServerProcess

ROOT = Path(__file__).resolve().parents[3]
BARE = {**clean_environment(), "PATH": "/usr/bin:/bin"}
SECRET = "a-secret-that-is-long-enough"
TIMEOUT_S = 120 * TIME_SCALE
HINT = re.compile(r"(?:try|see|start it): (.*)$", re.MULTILINE)
needs_client = pytest.mark.skipif(not find_spec("ticketing"), reason="the client is not installed")


def shell(line: str, folder: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["sh", "-c", line], cwd=folder, env=BARE, capture_output=True, text=True, timeout=TIMEOUT_S
    )


def script(name: str) -> str:
    return shlex.quote(str(Path(sys.executable).with_name(name)))


def hint_of(line: str, folder: Path) -> str:
    done = shell(line, folder)
    (hint,) = HINT.findall(done.stdout + done.stderr)
    return str(hint)


def banner_of(server: ServerProcess) -> dict[str, str]:
    eventually(lambda: "  console " in server.log, lambda: server.log, TIMEOUT_S)
    return dict(re.findall(r"^  (\S.{9}) (.*)$", server.log, re.MULTILINE))


def command_without(module: str) -> list[str]:
    """Return a command that starts the server as if `module` weren't installed."""
    code = "from ticketing_server.cli import main; sys.exit(main())"
    return [sys.executable, "-c", f"import sys; sys.modules[{module!r}] = None; {code}"]


@pytest.mark.parametrize(
    ("name", "wrong", "more"),
    [
        ("ticketing-server", "--lissen", ""),
        ("ticketing-server", "certificates", ""),
        ("ticketing-server", "--max-lease 30", " --data-dir off --print-settings"),
        ("ticketing-server", "--secret-file missing", " --data-dir off --print-settings"),
        ("ticketing-admin", "force-release", ""),
        pytest.param("ticketing", "acquire", "", marks=needs_client),
    ],
)
def test_the_hint_of_an_error_runs(name: str, wrong: str, more: str, tmp_path: Path) -> None:
    done = shell(hint_of(f"{script(name)} {wrong}", tmp_path) + more, tmp_path)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("hidden", ["nothing", "ticketing"])
def test_the_banner_takes_a_lock_with_or_without_the_client(hidden: str, tmp_path: Path) -> None:
    server = ServerProcess(env=BARE)
    server.program = command_without(hidden)
    with server:
        line = banner_of(server)["try it    "]
        assert line.count("PYTHONPATH=") == (hidden == "ticketing" or not find_spec("ticketing"))
        done = shell(line, tmp_path)
    assert (done.returncode, done.stdout) == (0, "I hold first-lock\n"), done.stderr


def test_the_banner_works_with_any_secret_file(tmp_path: Path) -> None:
    secret = tmp_path / "it's a secret"
    secret.write_text(f"# production\r\nnew:exact {SECRET} \r\n", encoding="utf-8-sig")
    with ServerProcess(env=BARE, secret_file=str(secret)) as server:
        done = shell(banner_of(server)["try it    "], tmp_path)
    assert (done.returncode, done.stdout) == (0, "I hold first-lock\n"), done.stderr


def test_the_hints_of_the_admin_command_reach_the_same_server(tmp_path: Path) -> None:
    pytest.importorskip("grpc", reason="the admin extra is not installed")
    secret = tmp_path / "admin secret"
    secret.write_text(SECRET)
    settings = {"admin_secret_file": str(secret), "data_dir": str(tmp_path / "data")}
    with ServerProcess(admin_listen="127.0.0.1:0", **settings) as server:
        (address,) = server.values("admin-listen")
        admin = f"{script('ticketing-admin')} --address {address} --secret-file 'admin secret'"
        assert shell(f"{admin} snapshot backup", tmp_path).returncode == 0
        done = shell(hint_of(f'{admin} force-release "it\'s" 7', tmp_path), tmp_path)
        assert done.returncode == 0, done.stderr
    restore = f"{script('ticketing-admin')} restore --snapshot backup --data-dir 'new data'"
    done = shell(hint_of(restore, tmp_path) + " --listen 127.0.0.1:0 --check", tmp_path)
    assert done.returncode == 0, done.stderr


def test_without_the_compiled_table_the_banner_says_how_to_build_it() -> None:
    server = ServerProcess()
    server.program = command_without("ticketing_engine")
    with server:
        (command,) = HINT.findall(banner_of(server)["engine    "])
    *pip, source = shlex.split(command.rpartition(" && ")[2])
    assert pip == [sys.executable, "-m", "pip", "install"]
    assert 'name = "ticketing-engine"' in Path(source, "pyproject.toml").read_text()


@pytest.mark.parametrize(("extra", "module"), [("fast", "uvloop"), ("admin", "grpc")])
def test_the_command_for_an_extra_names_its_packages(
    extra: str, module: str, tmp_path: Path
) -> None:
    pytest.importorskip(module, reason=f"the {extra} extra is not installed")
    pytest.importorskip("pip", reason="this environment has no pip")
    done = shell(f"{hints.install_extra(extra)} --dry-run --no-index", tmp_path)
    assert done.returncode == 0, done.stderr
    assert f"already satisfied: {module}" in done.stdout


def test_no_message_suggests_a_program_by_its_bare_name() -> None:
    """The admin service can't know the caller's path, so `Target.in_hints` rewrites its hints."""
    bare = re.compile(
        r"(?:try|run|start it): ticketing|[;(] ?ticketing-server secret|see: ticketing "
    )
    sources = [*ROOT.glob("server/src/**/*.py"), *ROOT.glob("clients/python/src/**/*.py")]
    assert len(sources) > 100
    assert [str(path) for path in sources if bare.search(path.read_text())] == []
