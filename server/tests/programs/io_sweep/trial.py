"""Runs one case: the fault, the recovery after it, and a restart."""

import shutil
import signal
import socket
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path

from ticketing_conformance.polling import WAIT_S
from ticketing_server.testing import ServerBroken

from tests.patience import readiness
from tests.programs.io_sweep import rules
from tests.programs.io_sweep.cases import Case, Recording
from tests.programs.io_sweep.life import Broken, Life, Refused, alone, copy_state, passes
from tests.programs.io_sweep.tracer import Tracer

FAULT_S = 2.5
"""How long a fault stays while the node answers nobody. The servers retry once a second."""
_TROUBLE = (Refused, OSError, HTTPException, ServerBroken)


@dataclass(frozen=True)
class Result:
    case: Case
    has_fired: bool
    ending: str
    """What the node did about the fault."""
    problem: str
    """The rule that it broke, if any."""
    details: str
    seconds: float


class _Attempt(threading.Thread):
    """Something that a client does, and that may block until the fault is lifted."""

    def __init__(self, work: Callable[[], None]) -> None:
        super().__init__(daemon=True)
        self._work = work
        self.error: Exception | None = None
        self.start()

    def run(self) -> None:
        try:
            self._work()
        except Exception as error:
            self.error = error

    def has_succeeded(self) -> bool:
        return not self.is_alive() and self.error is None


class _Trial:
    def __init__(self, case: Case, life: Life) -> None:
        self.case, self.life, self.node = case, life, life.node
        self.ending = "went on"
        self.tracer: Tracer | None = None
        self._attempts: list[_Attempt] = []
        self._reasons: set[str] = set()
        """What /readyz has answered."""
        self._log_begins = 0

    def run(self, recording: Recording) -> None:
        life, step = self.life, self.life.step
        step.begin(life)
        fault = recording.fault(self.case, life)
        self._log_begins, granted = len(self.node.log), len(life.grants)
        self.tracer = Tracer(self.node, life.folder / "trace", fault)
        self.node.send_signal(signal.SIGCONT)
        self._attempts.append(_Attempt(lambda: step.act(life)))
        with suppress(Refused):
            self._endure()
        self._lift()
        if not self.tracer.has_fired():
            self._finish_attempts()
            if error := self._attempts[0].error:
                raise error
            return
        with suppress(Refused):
            self._recover()
        self._judge(len(life.grants) - granted)
        self._restart()

    def said(self) -> str:
        return "\n".join([self.node.log[self._log_begins :], *self._reasons])

    def _readiness(self) -> str:
        if self.case.kind == "accept" or not self.node.ready:
            return ""
        reason = readiness(self.node)
        self._reasons.add(reason)
        return reason

    def _endure(self) -> None:
        """Wait until the fault has had its effect, and the node has named it if it must."""
        life, case, action = self.life, self.case, self._attempts[0]
        life.until(lambda: self.tracer.has_fired() or not action.is_alive(), "the step is over")
        if not self.tracer.has_fired():
            return
        fired_s = time.monotonic()
        life.until(
            lambda: (
                (action.has_succeeded() and not case.is_lasting)
                or time.monotonic() > max(fired_s, life.answered_s) + FAULT_S
            ),
            "the step is over",
        )
        if rules.must_exit(self.tracer.calls()):
            life.until(lambda: rules.check_calls(self.tracer.calls(), life.data), "it exits")
        if case.is_lasting:
            life.until(self._names_cause_if_it_must, "it names the cause")
        if case.is_lasting and case.kind != "accept":
            life.until(self._serves_or_says_why, "it serves, or /readyz names the cause")

    def _names_cause_if_it_must(self) -> bool:
        if rules.names_cause(self.case, self._readiness() + self.said()):
            return True
        if self.case.kind == "accept":
            # The step may be waiting at another port, and only the clients' port reports this.
            socket.create_connection(self.node.address, WAIT_S).close()
        return self._attempts[0].has_succeeded() and rules.may_be_silent(self.case)

    def _serves_or_says_why(self) -> bool:
        if rules.names_cause(self.case, self._readiness()):
            self.ending = "was not ready"
            return True
        if not rules.is_shortage(self.case) and rules.names_cause(self.case, self.said()):
            return True
        probe = self._attempts[-1]
        if self.node.ready and (probe is self._attempts[0] or probe.error):
            self._attempts.append(_Attempt(self.life.grant))
        return probe is not self._attempts[0] and probe.has_succeeded()

    def _lift(self) -> None:
        """Lift the fault, and check what a crash at this moment would have left."""
        life, image = self.life, self.life.folder / "image"
        grants = dict(life.grants)
        with self.tracer.detached():
            if self.node.alive and grants and not life.peers and self.tracer.has_fired():
                shutil.copytree(life.data, image)
        if image.exists():
            with closing(alone(life.programs.others, image)) as server:
                server.start()
                life.check_grants(server, grants, secret="")

    def _finish_attempts(self) -> None:
        self.life.until(
            lambda: not any(attempt.is_alive() for attempt in self._attempts),
            "clients are answered",
        )

    def _recover(self) -> None:
        """Check that the node does by itself what it couldn't do under the fault."""
        life, errors = self.life, []
        self._finish_attempts()

        def succeeds() -> bool:
            try:
                if errors or self._attempts[0].error:
                    life.step.act(life)
                life.check_all()
            except Refused as error:
                errors.append(error)
                return False
            return True

        life.until(succeeds, "it has recovered")

    def _judge(self, granted: int) -> None:
        life, case, calls = self.life, self.case, self.tracer.calls()
        errors = [attempt.error for attempt in self._attempts if attempt.error]
        for error in errors:
            if isinstance(error, TimeoutError) or not isinstance(error, _TROUBLE):
                raise error
        if errors and self.ending == "went on" and not life.peers:
            self.ending = "refused something"
        rules.check_calls(calls, life.data)
        if not life.peers:
            rules.check_confirmed(case, calls, granted)
        rules.check_words(case, self.said())
        if not self.node.alive:
            code = self.node.wait()
            self.ending = f"exited with {code}"
            rules.check_exit(case, calls, life.data, code, had_started=bool(self.node.ready))
        elif rules.must_exit(calls):
            raise Broken("it goes on after a failed write or sync of its log")
        if not rules.names_cause(case, self.said()) and self.ending != "went on":
            raise Broken(f"it {self.ending}, but doesn't name the cause")
        if not rules.names_cause(case, self.said()):
            self.ending = "went on silently"

    def _restart(self) -> None:
        life = self.life
        # A client that waits for the node must not get its answer from the next process.
        life.kill()
        for attempt in self._attempts:
            attempt.join(WAIT_S)
        life.kill()
        life.start(self.node, *life.peers[: life.step.peers])
        life.until(lambda: passes(life.check_all), "it serves after a restart")
        rules.check_words(self.case, self.said())


def run(case: Case, recording: Recording, folder: Path) -> Result:
    """Run a case in a new folder, which is deleted afterwards."""
    begun_s, problem, details = time.monotonic(), "", ""
    copy_state(recording.before, folder, recording.step)
    with closing(Life(recording.programs, recording.step, folder)) as life:
        trial = _Trial(case, life)
        try:
            trial.run(recording)
        except Exception as error:
            problem = (
                str(error) if isinstance(error, Broken) else f"{type(error).__name__}: {error}"
            )
        finally:
            life.kill()
            if trial.tracer:
                trial.tracer.close()
        failed = [it.text for it in trial.tracer.calls() if it.is_injected] if trial.tracer else []
        details = "\n".join([f"failed calls: {len(failed)}", *failed[:3], trial.said()])
    shutil.rmtree(folder)
    return Result(case, bool(failed), trial.ending, problem, details, time.monotonic() - begun_s)
