"""Records a life without faults, and picks the calls of each step that are to fail."""

import re
import signal
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path

from tests.programs.io_sweep.life import Life, Programs, Step, copy_state
from tests.programs.io_sweep.tracer import KINDS, Call, Fault, Tracer

ERRORS = {
    "open": ("EMFILE", "EIO", "ENOSPC"),
    "read": ("EIO",),
    "write": ("ENOSPC", "EIO"),
    "sync": ("EIO", "ENOSPC"),
    "rename": ("ENOSPC", "EIO"),
    "mkdir": ("ENOSPC", "EIO"),
    "accept": ("EMFILE",),
    "thread": ("EAGAIN",),
}
ANY, DIRECTORY, PARENT = "any", "directory", "parent"
_NEW_SNAPSHOT = "snapshot-N.tmp"


class Depth(Enum):
    """Which calls of each kind and file get every fault."""

    LIFE = auto()
    """The first in the whole life. A sample of the others get one fault each."""
    STEP = auto()
    """The first in each step. A sample of the others get one fault each."""
    WHOLE = auto()
    """All."""


@dataclass(frozen=True)
class Case:
    """A fault in one step.

    strace counts the calls of each thread apart, so a thread that fails early would hide the calls
    of all others. A case therefore counts and fails only the calls about one kind of file.
    """

    server: str
    step: str
    kind: str
    file: str
    """A name with N in place of its numbers, `DIRECTORY`, its `PARENT`, or `ANY`."""
    number: int
    error: str
    is_lasting: bool

    def __str__(self) -> str:
        how = "for-good" if self.is_lasting else "once"
        return f"{self.server}/{self.step}/{self.kind}/{self.file}/{self.number}/{self.error}/{how}"

    @classmethod
    def parse(cls, name: str) -> Case:
        server, step, kind, file, number, error, how = name.split("/")
        if error not in ERRORS.get(kind, ()) or how not in ("once", "for-good"):
            raise ValueError(name)
        return cls(server, step, kind, file, int(number), error, how == "for-good")


@dataclass(frozen=True)
class Recording:
    """A step that has run without a fault."""

    programs: Programs
    step: Step
    before: Path
    """A copy of the life's folder from before the step."""
    sites: dict[tuple[str, str], list[Call]]
    """For each kind of call and of file, the calls of the thread that made the most."""
    names: set[str]
    """The names of the files that it has used."""

    def fault(self, case: Case, life: Life) -> Fault:
        """Return the fault of a case, for a node that has come to this step."""
        names = KINDS[case.kind]
        effect = f"error={case.error}:when={case.number}{'+' * case.is_lasting}"
        if case.kind in ("accept", "thread"):
            return Fault(names, effect)
        if case.file in (ANY, DIRECTORY):
            return Fault(names, effect, [str(life.data)])
        if case.file == PARENT:
            return Fault(names, effect, [str(life.folder)])
        if case.file == life.secret_file.name:
            return Fault(names, effect, [str(life.secret_file)])
        if case.file == _NEW_SNAPSHOT and not self.step.is_in_cluster:
            # The name of the node's own snapshot has a checksum, so it can't be known in advance.
            # The fault hits every thread instead, except the one that writes the log.
            if case.kind in ("write", "sync"):
                name = self.sites[case.kind, case.file][0].name
                return Fault([name], effect, spared=_writer_of_log(life))
            return Fault(names, effect, [str(life.data)], _writer_of_log(life))
        files = [name for name in self.names | life.files("*") if _general(name) == case.file]
        # A call names a file relative to the directory, or has a descriptor with the whole path.
        return Fault(names, effect, [*files, *(str(life.data / it) for it in files or [case.file])])


def _general(name: str) -> str:
    return re.sub(r"\d+(-[0-9a-f]+)?", "N", name)


def _writer_of_log(life: Life) -> int:
    tracer = Tracer(life.node, life.folder / "first-trace")
    try:
        life.grant()
    finally:
        tracer.close()
    return next(call.thread for call in tracer.calls() if call.changes_log)


def _files_of(call: Call, life: Life) -> list[str]:
    """Return the kinds of file whose cases count this call."""
    if call.kind in ("accept", "thread"):
        return [ANY]
    if call.path is None:
        return []
    if call.path == life.data:
        return [ANY if call.kind == "open" else DIRECTORY]
    if call.path in (life.folder, life.data / ".."):
        return [PARENT] * (call.kind == "sync")
    if call.path.parent == life.data:
        return [_general(call.path.name), *[ANY] * (call.kind == "open")]
    return [call.path.name] if call.path == life.secret_file else []


def _sites(calls: list[Call], life: Life) -> dict[tuple[str, str], list[Call]]:
    counted: dict[tuple[str, str, int, str], list[Call]] = {}
    for call in calls:
        for file in _files_of(call, life) if call.kind in life.step.kinds else []:
            counted.setdefault((call.kind, file, call.thread, call.name), []).append(call)
    longest_last = sorted(counted.items(), key=lambda item: len(item[1]))
    return dict(sorted({key[:2]: found for key, found in longest_last}.items()))


def record(programs: Programs, steps: Sequence[Step], folder: Path) -> Iterator[Recording]:
    """Live through the steps, which must all succeed."""
    home = folder / "life"
    home.mkdir(parents=True)
    for step in steps:
        with closing(Life(programs, step, home, has_admin_port=True)) as life:
            step.prepare(life)
            life.kill()
        copy_state(home, folder / step.name, step)
        with closing(Life(programs, step, home)) as life:
            step.begin(life)
            with closing(Tracer(life.node, folder / f"{step.name}.trace")) as tracer:
                life.node.send_signal(signal.SIGCONT)
                try:
                    step.act(life)
                    assert step.proof in life.logs(), f"nothing has logged {step.proof}"
                except Exception as error:
                    error.add_note(f"{step.name} fails without a fault:\n{life.logs()}")
                    raise
                life.kill()
                calls = tracer.calls()
            names = {
                call.path.name for call in calls if call.path and call.path.parent == life.data
            }
            yield Recording(programs, step, folder / step.name, _sites(calls, life), names)


def _sample(count: int, *, is_repeated: bool) -> list[int]:
    """Return which of so many calls fail. An earlier step may have had such calls already."""
    return sorted(
        {1, count} if is_repeated else {*range(1, count + 1)[:3], (count + 1) // 2, count}
    )


def _faults(call: Call, file: str) -> list[tuple[str, bool]]:
    """Return the errors that a call can get, each for good and once."""
    can_be_full = call.kind != "open" or (call.creates and file != ANY)
    errors = [error for error in ERRORS[call.kind] if error != "ENOSPC" or can_be_full]
    return [(error, is_lasting) for is_lasting in (True, False) for error in errors]


def cases_of(server: str, recordings: Iterable[Recording], depth: Depth) -> Iterator[Case]:
    """Yield the cases. If a call doesn't get every fault, the faults take turns."""
    turns: Counter[tuple[str, str]] = Counter()
    for recording in recordings:
        for (kind, file), calls in recording.sites.items():
            numbers = _sample(len(calls), is_repeated=(kind, file) in turns)
            for number in range(1, len(calls) + 1) if depth is Depth.WHOLE else numbers:
                faults, turn = _faults(calls[number - 1], file), turns[kind, file]
                turns[kind, file] += 1
                if depth is Depth.LIFE or (depth is Depth.STEP and number > 1):
                    faults = [faults[turn % len(faults)]] if turn else faults
                for error, is_lasting in faults:
                    yield Case(server, recording.step.name, kind, file, number, error, is_lasting)
