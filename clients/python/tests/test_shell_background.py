"""Tests that the processes which a command leaves in the background keep its key."""

import os
import shlex
import shutil
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest
import shell
import ticketing.sync
from shell import (
    CTRL_C,
    CTRL_Z,
    PYTHON,
    TICKETING,
    Run,
    Screen,
    is_alive,
    is_stopped,
    open_bash,
    running,
    started,
)
from ticketing_conformance.polling import eventually
from ticketing_server.testing import ServerProcess, ServerThread
from waiting import LONG, UNIT, assert_empty, revoke

pytestmark = pytest.mark.skipif(
    sys.platform != "linux" or not shutil.which("bash"), reason="needs Linux and bash"
)
NOTICE = "background processes"
# The step ends when the test closes its input, so it can't outlive the test.
STEP = "sh -c 'trap \"\" TERM; echo $$; exec cat <&3 >/dev/null 2>&1'"
WITHOUT_SUBREAPER = (
    "from ticketing._cli import descendants, main;"
    " descendants._set_process_option = descendants._has_own_proc = lambda *_: False;"
    " exit(main.main())"
)
WITHOUT_PROC = WITHOUT_SUBREAPER.replace("descendants._set_process_option = ", "")
ELSEWHERE = f"{PYTHON} -c '{WITHOUT_SUBREAPER}'"


@contextmanager
def left_behind(
    url: str, *options: str, wrapper: str = "", rest: str = ""
) -> Iterator[tuple[Run, int]]:
    """Run a command that exits before its step. Yield the run and the step's process id."""
    script = f"exec 3<&0; {wrapper} {STEP} & {rest}"
    with running(url, "k", "--kill-after", "100ms", *options, script=script) as run:
        step = int(run.read_line())
        eventually(lambda: not os.path.exists(f"/proc/{run.command}"))
        yield run, step


def wait_for_notice(run: Run) -> None:
    assert NOTICE in run.read_line(run.process.stderr)


@pytest.mark.parametrize(("wrapper", "code"), [("", 0), ("nohup", 3), ("timeout 600", 0)])
def test_the_key_is_held_until_the_step_ends(server: ServerThread, wrapper: str, code: int) -> None:
    with left_behind(server.url, "--quiet", wrapper=wrapper, rest=f"exit {code}") as (run, step):
        wait_for_notice(run)
        assert (server.counters().tickets, is_alive(step)) == (1, True)
        assert run.end() == (code, "")
    assert server.counters().tickets == 0


@pytest.mark.slow
def test_other_systems_wait_for_the_commands_group(
    server: ServerThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shell, "COMMAND", (sys.executable, "-c", WITHOUT_SUBREAPER))
    with left_behind(server.url) as (run, _):
        wait_for_notice(run)
        assert server.counters().tickets == 1
        assert run.end() == (0, "")
    assert server.counters().tickets == 0


@pytest.mark.skipif(os.getuid() != 0, reason="needs root")
@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize("wrapper", ["su -s /bin/sh nobody -c", "runuser -s /bin/sh nobody -c"])
def test_a_step_below_su_keeps_the_key(server: ServerThread, wrapper: str, is_lost: bool) -> None:
    job = f"exec 3<&0 4<&0 5<&0 6<&0 7<&0 8<&0 9<&0; {STEP} &"
    script = f"PATH=$PATH:/usr/sbin; {wrapper} {shlex.quote(job)}"
    with running(server.url, "k", "--kill-after", "100ms", script=script) as run:
        step = int(run.read_line())
        wait_for_notice(run)
        assert (server.counters().tickets, is_alive(step)) == (1, True)
        if is_lost:
            take_away(run, server)
            assert run.process.wait(LONG) == 76
            assert not is_alive(step)
        else:
            assert run.end() == (0, "")


@pytest.mark.skipif(os.getuid() != 0, reason="needs root")
def test_a_daemon_below_su_releases_at_once(server: ServerThread) -> None:
    script = f"su -s /bin/sh nobody -c {shlex.quote(f'exec 3<&0; setsid {STEP} &')}"
    with running(server.url, "k", script=script) as run:
        daemon = int(run.read_line())
        assert run.process.wait(LONG) == 0
        assert is_alive(daemon)


@pytest.mark.parametrize("is_daemon", [False, True])
def test_the_monitor_of_sudo_may_outlive_it(
    server: ServerThread, tmp_path: Path, is_daemon: bool
) -> None:
    """The real monitor does so only for a moment. `setsid sudo` also leads a session."""
    (tmp_path / "sudo").symlink_to("/bin/sh")
    os.mkfifo(tmp_path / "began")
    start = f"{STEP} &" if is_daemon else f"(timeout 600 {STEP} &);"
    (tmp_path / "monitor").write_text(f"{start} : >began; read end <&3")
    script = f"cd '{tmp_path}'; exec 3<&0; setsid ./sudo monitor 2>/dev/null & : <began"
    with running(server.url, "k", script=script) as run:
        step = int(run.read_line())
        if is_daemon:
            assert run.process.wait(LONG) == 0
        else:
            wait_for_notice(run)
        assert (server.counters().tickets, is_alive(step)) == (0 if is_daemon else 1, True)
        assert run.end() == (0, "")


@pytest.mark.slow
@pytest.mark.parametrize("code", [0, 3])
def test_a_sighup_that_the_command_outlives_is_forgotten(server: ServerThread, code: int) -> None:
    reload = "trap 'echo reloaded; got=1' HUP; echo ready; until [ $got ]; do sleep 0.05; done"
    script = f"exec 3<&0; {reload}; sleep 3; {STEP} & setsid {STEP} & exit {code}"
    with running(server.url, "k", "--kill-after", "100ms", script=script) as run:
        assert run.read_line() == "ready"
        run.process.send_signal(signal.SIGHUP)
        assert run.read_line() == "reloaded"
        both = [int(run.read_line()), int(run.read_line())]
        assert NOTICE in run.read_line(run.process.stderr)
        assert all(map(is_alive, both))
        assert run.end() == (code, "")


@pytest.mark.parametrize("start", [f"{STEP} &", f"({STEP} &);"], ids=["child", "orphan"])
@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGUSR1])
def test_a_reload_reaches_only_the_command(server: ServerThread, number: int, start: str) -> None:
    reload = f"trap 'got=1' {number:d}; {start} until [ $got ]; do sleep 0.05; done"
    with running(server.url, "k", script=f"exec 3<&0; {reload}; echo reloaded; read end") as run:
        step = int(run.read_line())
        run.process.send_signal(number)
        assert run.read_line() == "reloaded"
        assert is_alive(step)


@pytest.mark.parametrize("trap", ["trap '' HUP;", ""])
def test_a_run_that_ends_a_step_after_sighup_fails(server: ServerThread, trap: str) -> None:
    script = f"exec 3<&0; trap 'exit 0' HUP; ({trap} exec {STEP}) & wait"
    with running(server.url, "k", "--kill-after", "100ms", script=script) as run:
        step = int(run.read_line())
        run.process.send_signal(signal.SIGHUP)
        assert run.process.wait(LONG) == -signal.SIGHUP
        assert not is_alive(step)
        assert "after SIGHUP" in run.end()[1]


def test_a_lone_command_chooses_its_code_after_sighup(server: ServerThread) -> None:
    with running(server.url, "k", script="trap 'exit 0' HUP; echo ready; read never") as run:
        assert run.read_line() == "ready"
        run.process.send_signal(signal.SIGHUP)
        assert run.process.wait(LONG) == 0


@pytest.mark.parametrize(("options", "wrapper"), [(["-o"], ""), (["--close"], ""), ([], "setsid")])
def test_close_and_a_daemon_release_at_once(
    server: ServerThread, options: list[str], wrapper: str
) -> None:
    with left_behind(server.url, *options, wrapper=wrapper) as (run, step):
        assert run.process.wait(LONG) == 0
        assert (server.counters().tickets, is_alive(step)) == (0, True)


@pytest.mark.slow
def test_a_step_that_becomes_a_daemon_later_releases_the_key(server: ServerThread) -> None:
    script = f"exec 3<&0; (read go <&3; exec setsid {STEP}) &"
    with running(server.url, "k", script=script) as run:
        wait_for_notice(run)
        print(file=run.process.stdin, flush=True)
        assert run.process.wait(LONG) == 0
        assert is_alive(int(run.read_line()))


def send(number: int) -> Callable[[Run, ServerThread], None]:
    return lambda run, _: run.process.send_signal(number)


def take_away(_: Run | None, server: ServerThread) -> None:
    with ticketing.sync.connect(server.url) as client:
        (holder,) = client.inspect("k").holders
    revoke(server, "k", holder.token)


@pytest.mark.parametrize(
    ("end", "code"),
    [
        pytest.param(send(signal.SIGTERM), -signal.SIGTERM, id="term"),
        pytest.param(send(signal.SIGINT), -signal.SIGINT, id="int"),
        pytest.param(send(signal.SIGKILL), -signal.SIGKILL, id="kill"),
        pytest.param(send(signal.SIGUSR1), -signal.SIGUSR1, id="usr1"),
        pytest.param(take_away, 76, id="lost"),
    ],
)
def test_a_run_that_is_cut_short_ends_the_step_and_fails_but_spares_a_daemon(
    server: ServerThread, end: Callable[[Run, ServerThread], None], code: int
) -> None:
    with left_behind(server.url, rest=f"setsid {STEP} &") as (run, first):
        both = (first, int(run.read_line()))
        step, daemon = sorted(both, key=lambda pid: os.getsid(pid) == pid)
        end(run, server)
        assert run.process.wait(LONG) == code
        assert_empty(server)
        assert (is_alive(step), is_alive(daemon)) == (False, True)


def test_a_lost_ticket_kills_the_step_without_proc(
    server: ServerThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shell, "COMMAND", (sys.executable, "-c", WITHOUT_PROC))
    script = f"exec 3<&0; {STEP} & wait"
    with running(server.url, "k", "--kill-after", "100ms", script=script) as run:
        step = int(run.read_line())
        take_away(run, server)
        assert run.process.wait(LONG) == 76
        assert not is_alive(step)


@pytest.mark.slow
def test_at_most_ends_the_step(server: ServerThread) -> None:
    with left_behind(server.url, "--at-most", str(2 * UNIT)) as (run, step):
        assert run.process.wait(LONG) == 124
        assert not is_alive(step)
        assert "ending the background processes" in run.end()[1]


@pytest.mark.slow
def test_the_step_is_ended_if_the_lease_can_not_be_renewed() -> None:
    with ServerProcess() as own, left_behind(own.url, "--lease", str(3 * UNIT)) as (run, step):
        own.kill()
        assert run.process.wait(LONG) == 76
        assert not is_alive(step)


@contextmanager
def typed(
    server: ServerThread, folder: Path, line: str, step: str, program: str = TICKETING
) -> Iterator[tuple[Screen, int]]:
    """Type a line whose `{}` is a run that leaves a step behind, and wait for the notice."""
    (folder / "step").write_text(step)
    (folder / "job").write_text("sh step & echo up $!")
    with closing(open_bash(server.url)) as screen:
        run = f"{program} run k --kill-after 100ms -- sh job"
        screen.type(f"cd {folder}; {line.format(run)}\n")
        pid = started(screen)
        try:
            screen.expect(NOTICE)
            yield screen, pid
        finally:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


@pytest.mark.slow
def test_other_systems_wait_for_the_descriptor_at_a_terminal(
    server: ServerThread, tmp_path: Path
) -> None:
    with typed(server, tmp_path, "{}; echo code $?", "exec sleep 600", ELSEWHERE) as (screen, step):
        assert server.counters().tickets == 1
        os.kill(step, signal.SIGKILL)
        screen.expect("code 0")
        assert_empty(server)


@pytest.mark.slow
def test_other_systems_leave_the_key_to_an_orphan_that_they_can_not_end(tmp_path: Path) -> None:
    with ServerThread() as own, typed(own, tmp_path, "{}", "exec sleep 600", ELSEWHERE) as both:
        screen, _ = both
        screen.type(CTRL_C)  # A script's background step ignores it.
        screen.expect("can't be killed")
        assert own.counters().tickets == 1


def test_other_systems_end_the_job_and_spare_its_caller(
    server: ServerThread, tmp_path: Path
) -> None:
    (tmp_path / "job").write_text("sleep 600 & echo up $!; wait")
    (tmp_path / "script").write_text(f"{ELSEWHERE} run k -- sh job; echo code $?")
    with closing(open_bash(server.url)) as screen:
        screen.type(f"cd {tmp_path}; sh script\n")
        step = started(screen)
        take_away(None, server)
        screen.expect("code 76")
        assert not is_alive(step)


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGUSR1])
def test_a_run_fails_if_a_signal_to_the_group_kills_the_step(
    server: ServerThread, tmp_path: Path, number: int
) -> None:
    program = "import signal; signal.signal(signal.SIGINT, signal.SIG_DFL); signal.pause()"
    with typed(server, tmp_path, "{}", f"exec {PYTHON} -c '{program}'") as (screen, step):
        os.killpg(os.getpgid(step), number)
        screen.expect("prompt> ")
        screen.type("echo code $?\n")
        assert screen.expect(r"code \d+\r") == f"code {128 + number}\r"


def test_a_signal_to_the_group_reaches_a_command_that_has_left_it(
    server: ServerThread, tmp_path: Path
) -> None:
    program = "import os, signal; os.setpgid(0, 0); print('up', os.getpid()); signal.pause()"
    (tmp_path / "job.py").write_text(program)
    with closing(open_bash(server.url)) as screen:
        screen.type(f"{TICKETING} run k -- {PYTHON} {tmp_path}/job.py &\n")
        started(screen)
        screen.type("kill -USR1 %1; wait $!; echo code $?\n")
        screen.expect(f"code {128 + signal.SIGUSR1}")


def test_the_caller_gets_the_terminal_back_from_a_killed_shell(
    server: ServerThread, tmp_path: Path
) -> None:
    (tmp_path / "rc").write_text("PS1='up $$\\n'")
    run = f"{TICKETING} run k --kill-after 100ms -- bash --rcfile rc"
    (tmp_path / "script").write_text(f"{run}; echo code $?; read a; echo 1$a")
    with closing(open_bash(server.url)) as screen:
        screen.type(f"cd {tmp_path}; sh script\n")
        started(screen)
        take_away(None, server)
        screen.expect("code 76")
        screen.type("one\n")
        screen.expect("1one")


LINES = ["{}", "bash -c '{}; echo went on'", "bash -c '{} </dev/null; echo went on'"]


@pytest.mark.parametrize("line", LINES)
def test_ctrl_z_pauses_the_step_and_ctrl_c_ends_it(
    server: ServerThread, tmp_path: Path, line: str
) -> None:
    with typed(server, tmp_path, line, "exec sleep 600") as (screen, step):
        screen.type(CTRL_Z)
        screen.expect("(?s)Stopped.*prompt> ")
        eventually(lambda: is_stopped(step))
        assert server.counters().tickets == 1
        screen.type("fg\n")
        screen.expect("ticketing[^\n]*\n")
        eventually(lambda: not is_stopped(step))
        screen.wait_until_idle()
        screen.type(CTRL_C)
        assert "went on" not in screen.expect("(?s).*prompt> ")
        assert not is_alive(step)
        screen.type("echo code $?\n")
        screen.expect("code 130\r")


@pytest.mark.slow
@pytest.mark.parametrize("line", LINES[1:])
def test_the_step_can_prompt(server: ServerThread, tmp_path: Path, line: str) -> None:
    os.mkfifo(tmp_path / "go")
    with typed(server, tmp_path, line, ": <go; read a </dev/tty; echo 1$a") as (screen, _):
        (tmp_path / "go").write_text("")
        screen.type("one\n")
        screen.expect("(?s)1one.*went on.*prompt> ")
