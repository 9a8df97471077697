"""Tests that the example programs in the documentation run as written."""

import json
import os
import re
import shutil
import signal
import sqlite3
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

import pytest
import ticketing.sync
from ticketing_conformance.polling import eventually
from ticketing_conformance.time_scale import TIME_SCALE
from ticketing_server import certificates
from ticketing_server.driver.environment import clean_environment
from ticketing_server.testing import ServerThread

from tools.testing.code_blocks import code_blocks, named_block

DOCS = Path(__file__).parents[1]
SECRET = "known-to-the-clients-of-a-test"
LONG = 60 * TIME_SCALE


@pytest.fixture
def server() -> Iterator[ServerThread]:
    with ServerThread(SECRET, keepalive="1s") as running:
        yield running


def environment(server: ServerThread) -> dict[str, str]:
    bin_folder = str(Path(sys.executable).parent)
    path = os.pathsep.join((bin_folder, os.environ["PATH"]))
    given = {"TICKETING_URL": server.url, "TICKETING_SECRET": SECRET, "PATH": path}
    return {**clean_environment(), **given}


def recipe(name: str) -> str:
    """Return the source code of the named example in `recipes.md`."""
    text = (DOCS / "recipes.md").read_text("utf-8")
    return named_block(text, name)


def start(program: str, server: ServerThread, folder: Path, *words: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-c", program, *words],
        cwd=folder,
        env=environment(server),
        stdout=subprocess.PIPE,
        text=True,
    )


def balance(folder: Path) -> int:
    with closing(sqlite3.connect(folder / "bank.db")) as database:
        return int(database.execute("SELECT balance FROM accounts").fetchone()[0])


def test_an_order_is_debited_once(server: ServerThread, tmp_path: Path) -> None:
    for order, left in (("1", 90), ("1", 90), ("2", 80)):
        assert start(recipe("sql"), server, tmp_path, order).wait(LONG) == 0
        assert balance(tmp_path) == left


@pytest.mark.parametrize("first", ["paused holder", "successor"])
def test_a_holder_that_is_paused_past_its_lease_cannot_write(
    server: ServerThread, tmp_path: Path, first: str
) -> None:
    """Both programs stop after their read, and `first` is resumed first."""
    write = "    with database:  # An exception"
    program = recipe("sql")
    assert program.count(write) == 1
    program = "import os, signal\n" + program.replace(
        write, f"    os.kill(os.getpid(), signal.SIGSTOP)\n{write}"
    )
    short_lease = program.replace('"accounts/7"', f'"accounts/7", lease={LONG / 60}')
    holders: dict[str, subprocess.Popen[str]] = {}
    try:
        for order, (name, code) in enumerate(
            [("paused holder", short_lease), ("successor", program)]
        ):
            holders[name] = start(code, server, tmp_path, str(order))
            assert os.WIFSTOPPED(os.waitpid(holders[name].pid, os.WUNTRACED)[1])
        assert server.counters().tickets_ended["lease_over"] == 1
        for name in sorted(holders, key=lambda name: name != first):
            before = balance(tmp_path)
            holders[name].send_signal(signal.SIGCONT)
            outcome = (holders[name].wait(LONG), before - balance(tmp_path))
            assert outcome == ((0, 10) if name == "successor" else (1, 0))
    finally:
        for holder in holders.values():
            holder.kill()
            holder.communicate()
    # The rejected holder's order wasn't recorded, so it can be tried again.
    assert start(recipe("sql"), server, tmp_path, "0").wait(LONG) == 0
    assert balance(tmp_path) == 80


def test_sigterm_stops_the_waiters_and_lets_the_running_jobs_finish(server: ServerThread) -> None:
    job = "time.sleep(3)"
    assert recipe("shutdown").count(job) == 1
    program = "import os\n" + recipe("shutdown").replace(job, "os.read(0, 1)")
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-c", program], env=environment(server), **pipes) as it:
        try:
            eventually(lambda: server.counters().waiters_attached == 2)
            it.terminate()
            eventually(lambda: server.counters().waiters_attached == 0)
            assert server.counters().tickets == 2
            printed, warnings = it.communicate(timeout=LONG)
        finally:
            it.kill()
    assert (printed.count(b"finished"), warnings, it.returncode) == (2, b"", 0)
    assert server.counters().tickets == 0


def test_a_thread_takes_its_key_again_and_others_wait(server: ServerThread, tmp_path: Path) -> None:
    rival = """
    def take():
        with reentrant(client, "k") as later:
            print(later.token > outer.token)
    with reentrant(client, "k"):
        pass
    other = threading.Thread(target=take)
    other.start()
    while not client.inspect("k").waiter_count:
        pass
    outer.extend()
    """
    program = recipe("reentrant").replace("with ticketing.connect() as client,", "with")
    program = program.replace("thread = ", "client = ticketing.connect()\nthread = ") + rival
    assert start(program, server, tmp_path).communicate(timeout=LONG)[0] == "True\nTrue\n"
    assert start(recipe("reentrant"), server, tmp_path).communicate(timeout=LONG)[0] == "True\n"
    assert server.counters().tickets == 0


@pytest.mark.parametrize(
    "step", ["    version, record = claim(", "    create(folder, version + 1, r"]
)
def test_a_paused_holder_cannot_change_a_fenced_file(
    server: ServerThread, tmp_path: Path, step: str
) -> None:
    program = named_block((DOCS / "fencing.md").read_text("utf-8"), "files")
    before, _, after = program.rpartition(f"\n{step}")
    paused = f"import signal\n{before}\n    os.kill(os.getpid(), signal.SIGSTOP)\n{step}{after}"
    with start(paused, server, tmp_path) as old:
        try:
            assert os.WIFSTOPPED(os.waitpid(old.pid, os.WUNTRACED)[1])
            with ticketing.sync.connect(server.url, secret=SECRET) as client:
                client.adopt(f"{client.inspect('counter').holders[0].token}:counter").release()
            assert [start(program, server, tmp_path).wait(LONG) for _ in range(2)] == [0, 0]
            files = {it: it.read_text() for it in (tmp_path / "counter").iterdir()}
            old.send_signal(signal.SIGCONT)
            assert old.wait(LONG) == 1
        finally:
            old.kill()
    assert files == {it: it.read_text() for it in (tmp_path / "counter").iterdir()}
    assert json.loads(files[max(files)])["count"] == 2


def test_the_next_copy_leads_after_a_crash_and_after_a_stop(
    server: ServerThread, tmp_path: Path
) -> None:
    copies = [start(recipe("leader"), server, tmp_path)]
    try:
        tokens = [leads(copies[0])]
        for number in (signal.SIGKILL, signal.SIGTERM):
            copies.append(start(recipe("leader"), server, tmp_path))
            wait_for_waiter(server)
            copies[-2].send_signal(number)
            tokens.append(leads(copies[-1]))
        # Only the killed instance's lease should have expired. The instance that shut down
        # gracefully released its ticket, so its successor didn't have to wait for the 5 s lease to
        # run out.
        assert server.counters().tickets_ended["lease_over"] == 1
        assert copies[1].wait(LONG) == 0
        assert tokens == sorted(set(tokens))
    finally:
        for copy in copies:
            copy.kill()
            copy.communicate()


@pytest.fixture(params=["raise", "pass"], ids=["is cancelled", "swallows the cancellation"])
def leader(
    request: pytest.FixtureRequest, server: ServerThread, tmp_path: Path
) -> Iterator[subprocess.Popen[str]]:
    """Run the leader's recipe with work that only a cancellation interrupts."""
    placeholder = "await asyncio.sleep(1)  # Send invoices here."
    assert recipe("leader").count(placeholder) == 1
    work = f"""
async def work():
    try:
        await asyncio.Event().wait()
    except asyncio.CancelledError:
        {request.param}
"""
    with start(
        work + recipe("leader").replace(placeholder, "await work()"), server, tmp_path
    ) as it:
        watchdog = threading.Timer(LONG, it.kill)
        watchdog.start()
        yield it
        watchdog.cancel()
        it.kill()


def test_a_deposed_leader_stops_and_queues_again(
    leader: subprocess.Popen[str], server: ServerThread
) -> None:
    token = leads(leader)
    leader.send_signal(signal.SIGSTOP)
    with (
        ticketing.sync.connect(server.url, secret=SECRET) as client,
        client.acquire("invoices/leader", wait_timeout=LONG) as successor,
    ):
        leader.send_signal(signal.SIGCONT)
        assert leader.stdout.readline() == "no longer leading\n"
        wait_for_waiter(server)
    assert leads(leader) > successor.token > token


def test_sigterm_makes_a_leader_release_its_key_and_exit(
    leader: subprocess.Popen[str], server: ServerThread
) -> None:
    leads(leader)
    leader.terminate()
    assert (leader.stdout.read(), leader.wait(LONG)) == ("", 0)
    with ticketing.sync.connect(server.url, secret=SECRET) as client:
        assert client.try_acquire("invoices/leader") is not None
    assert not server.counters().tickets_ended.get("lease_over")


def test_sigterm_during_a_loss_ends_the_program(
    leader: subprocess.Popen[str], server: ServerThread
) -> None:
    leads(leader)
    leader.send_signal(signal.SIGSTOP)
    with (
        ticketing.sync.connect(server.url, secret=SECRET) as client,
        client.acquire("invoices/leader", wait_timeout=LONG),
    ):
        leader.terminate()
        leader.send_signal(signal.SIGCONT)
        assert leader.wait(LONG) == 0


def test_every_election_has_a_key_that_the_servers_expect_to_be_held() -> None:
    elections = {
        "recipes.md": r'acquire\("([^"]*)", lease=5\) as ticket:\s*await lead',
        "frameworks/celery.md": r"ticketing run (\S+) .* beat ",
        "../clients/csharp/aspnetcore/README.md": r'LeaderService\(client, "([^"]*)"',
        "../clients/go/gocronlock/README.md": r'NewElector\w*\(client, "([^"]*)"',
        "../clients/go/gocronlock/examples/instance/main.go": r'NewElector\(client, "([^"]*)"',
    }
    for page, pattern in elections.items():
        (key,) = re.findall(pattern, (DOCS / page).read_text("utf-8"))
        assert key.endswith("leader"), page


def leads(copy: subprocess.Popen[str]) -> int:
    """Wait until this instance of the program becomes the leader, and return its token."""
    assert copy.stdout is not None
    line = copy.stdout.readline()
    found = re.fullmatch(r"leading with token (\d+)\n", line)
    assert found, line
    return int(found[1])


def wait_for_waiter(server: ServerThread) -> None:
    eventually(lambda: server.counters().waiters_attached == 1)


@pytest.fixture
def tls_server(tmp_path: Path) -> Iterator[ServerThread]:
    """A server with TLS, as the manual sets one up. Its authority is in `tmp_path / "certs"`."""
    certs = tmp_path / "certs"
    certificates.run([str(certs), "--host", "127.0.0.1"])
    with ServerThread(
        SECRET, tls_cert=str(certs / "server.pem"), tls_key=str(certs / "server.key")
    ) as running:
        yield running


def test_the_cron_job_runs_on_one_machine(tls_server: ServerThread, tmp_path: Path) -> None:
    crontab = recipe("cron")
    variables = dict(re.findall(r"^(\w+)=(.*)$", crontab, re.MULTILINE))
    assert variables.keys() == {
        "PATH",
        "TICKETING_URL",
        "TICKETING_SECRET_FILE",
        "TICKETING_CA_FILE",
    }
    (tmp_path / "secret").write_text(SECRET)
    scheme = variables["TICKETING_URL"].partition("://")[0]
    host, port = tls_server.address
    variables = {
        "PATH": environment(tls_server)["PATH"],
        "TICKETING_URL": f"{scheme}://{host}:{port}",
        "TICKETING_SECRET_FILE": str(tmp_path / "secret"),
        "TICKETING_CA_FILE": str(tmp_path / "certs/ca.pem"),
    }
    ((command, script),) = re.findall(
        r"^0 3 \* \* \* (ticketing .* (/\S+))$", crontab, re.MULTILINE
    )
    job, reports = tmp_path / "nightly.sh", tmp_path / "reports"
    job.write_text(f"#!/bin/sh\necho $TICKETING_TOKEN >> {reports}\n")
    job.chmod(0o755)
    # Run the command as cron would on each host.
    words = ["sh", "-c", command.replace(script, str(job))]
    hosts = [subprocess.Popen(words, env=variables, stderr=subprocess.PIPE) for _ in range(3)]
    eventually(lambda: sum(host.poll() == 0 for host in hosts) == 2)
    eventually(lambda: reports.exists() and reports.read_text().endswith("\n"))
    (token,) = reports.read_text().split()
    # The host that ran the job would hold the key for a minute, so release it early.
    tls = ticketing.sync.TlsOptions(ca_file=variables["TICKETING_CA_FILE"])
    with ticketing.sync.connect(tls_server.url, secret=SECRET, tls=tls) as client:
        assert client.try_acquire("nightly-report") is None
        client.adopt(f"{token}:nightly-report", lease=1).release()
    mails = [host.communicate(timeout=LONG)[1] for host in hosts]
    assert mails.count(b"") == 2


def test_a_hung_cron_job_is_ended_and_reported(server: ServerThread) -> None:
    (line,) = re.findall(r"ticketing run .* -- ", recipe("cron"))
    line = re.sub(r"(--at-least|--at-most) \w+", r"\1 1s", line)
    done = subprocess.run(
        ["sh", "-c", f"exec {line} sleep 600"],
        env=environment(server),
        capture_output=True,
        timeout=LONG,
    )
    assert (done.returncode, server.counters().tickets) == (124, 0)
    assert b"--at-most" in done.stderr


def test_the_leader_is_found_by_its_name(server: ServerThread, tmp_path: Path) -> None:
    def found() -> str:
        return start(recipe("discovery"), server, tmp_path).communicate(timeout=LONG)[0]

    assert found() == "no leader is connected\n"
    with (
        ticketing.sync.connect(server.url, secret=SECRET, name="10.0.0.7:8080") as client,
        client.acquire("invoices/leader"),
    ):
        assert found() == "10.0.0.7:8080\n"


def test_a_cooldown_outlasts_its_program_and_then_ends(
    server: ServerThread, tmp_path: Path
) -> None:
    def output(program: str) -> str:
        return start(program, server, tmp_path).communicate(timeout=LONG)[0]

    assert output(recipe("cooldown")) == "sending a reminder\n"
    assert "within the last minute" in output(recipe("cooldown"))
    brief = recipe("cooldown").replace('7", lease=60', f'8", lease={TIME_SCALE}')
    assert output(brief) == "sending a reminder\n"
    with ticketing.sync.connect(server.url, secret=SECRET) as client:
        client.acquire("reminders/8", wait_timeout=LONG / 2).release()


def test_a_client_records_what_it_held(server: ServerThread) -> None:
    command = [sys.executable, "-c", recipe("history")]
    done = subprocess.run(
        command, env=environment(server), capture_output=True, text=True, timeout=LONG, check=True
    )
    lines = re.findall(r"pid=\d+ (\w+) keys=\('accounts/7',\) token=(\d+)", done.stderr)
    with ticketing.sync.connect(server.url, secret=SECRET) as client:
        token = str(client.acquire("accounts/7").token - 1)
    assert lines == [("granted", token), ("released", token)]


def test_the_perl_client_of_the_manual_works(server: ServerThread, tmp_path: Path) -> None:
    if shutil.which("perl") is None:
        pytest.skip("perl is missing")
    text = (DOCS / "write-a-client.md").read_text("utf-8")
    (program,) = code_blocks(text, "perl")
    code = [line for line in program.splitlines() if line.strip() and not line.startswith("#")]
    assert len(code) < 80
    (tmp_path / "locked.pl").write_text(program)
    ((key, printed),) = re.findall(r'^perl locked.pl (\S+) echo "(.*)"$', text, re.MULTILINE)
    given = environment(server) | {"SERVER": server.url.partition("://")[2]}

    def run(*command: str) -> subprocess.Popen[str]:
        words = ["perl", "locked.pl", key, *command]
        return subprocess.Popen(words, cwd=tmp_path, env=given, stdout=subprocess.PIPE, text=True)

    with ticketing.sync.connect(server.url, secret=SECRET) as client:
        ticket = client.acquire(key)
        waiting = run("sh", "-c", f"echo '{printed}'; echo $TICKETING_TOKEN; exit 3")
        wait_for_waiter(server)
        # Keep the program waiting long enough to check that it sends pings. Without them, the
        # server would close the connection after 3 s.
        assert client.try_acquire(key) is None
        time.sleep(4)
        assert server.counters().waiters_attached == 1
        ticket.release()
        assert waiting.communicate(timeout=LONG) == (f"{printed}\n{ticket.token + 1}\n", None)
        assert waiting.returncode == 3
        with client.acquire(key, wait_timeout=0):
            pass
        # If another client releases the key, the program terminates the command that it is running.
        losing = run("sh", "-c", "echo $TICKETING_TOKEN; exec sleep 600")
        assert losing.stdout is not None
        token = losing.stdout.readline().strip()
        client.adopt(f"{token}:{quote(key, safe='')}", lease=1).release()
        assert losing.communicate(timeout=LONG) == ("", None)
        assert losing.returncode not in (0, 3)
        given["TICKETING_SECRET"] = "wrong"
        assert run("true").wait(LONG) not in (0, 3)
