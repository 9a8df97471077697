"""Records a server's system calls with strace, and makes some of them fail."""

import re
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from ticketing_conformance.polling import WAIT_S, eventually
from ticketing_server.testing import ServerProcess

KINDS = {
    "open": ("openat",),
    "read": ("read", "pread64", "getdents64"),
    "write": ("write", "pwrite64"),
    "sync": ("fsync", "fdatasync"),
    "rename": ("rename", "renameat", "renameat2"),
    "mkdir": ("mkdir", "mkdirat"),
    "accept": ("accept", "accept4"),
    "thread": ("clone", "clone3", "vfork"),
    "unlink": ("unlinkat",),
}
_KIND_OF = {name: kind for kind, names in KINDS.items() for name in names}
_UNFINISHED = " <unfinished ...>"


@dataclass(frozen=True)
class Call:
    """A system call that has returned."""

    thread: int
    name: str
    path: Path | None
    """The file that it is about. For a rename, this is the old name."""
    text: str

    @property
    def kind(self) -> str:
        return _KIND_OF[self.name]

    @property
    def is_injected(self) -> bool:
        return "(INJECTED)" in self.text

    @property
    def changes_log(self) -> bool:
        is_live = bool(self.path and self.path.match("wal-*")) and "(deleted)" not in self.text
        return is_live and self.kind in ("write", "sync")

    @property
    def creates(self) -> bool:
        return "O_CREAT" in self.text


@dataclass(frozen=True)
class Fault:
    """What happens to which calls."""

    names: Sequence[str]
    effect: str
    """This is in the words of strace, such as `error=EIO:when=2`."""
    paths: Sequence[str] = ()
    """If there are any, only the calls about these files are recorded, counted and failed."""
    spared: int | None = None
    """A thread that the fault leaves alone."""


def why_unavailable() -> str:
    """Return why strace can't be used on this machine, or "" if it can."""
    if shutil.which("strace") is None:
        return "strace is not installed"
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as idle:
        words = ["strace", "-o/dev/null", f"-p{idle.pid}"]
        with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as tracer:
            said = tracer.stderr.readline()
            tracer.kill()
    return "" if "attached" in said else f"strace may not attach to a process ({said.strip()})"


def _listed(names: Iterable[str]) -> str:
    # The question mark allows for calls that this architecture lacks.
    return ",".join(f"?{name}" for name in names)


def _parse(thread: int, text: str) -> Call | None:
    name = text.partition("(")[0]
    if name not in _KIND_OF:
        return None
    found = re.match(r'\w+\((?:\w+<([^>]*)>)?(?:(?:, )?"([^"]*)")?', text)
    described, named = found[1] or "", found[2] or ""
    if _KIND_OF[name] not in ("open", "rename", "mkdir", "unlink"):
        named = ""
    path = Path(described.removesuffix(" (deleted)"), named)
    return Call(thread, name, path if path.is_absolute() else None, text)


def thread_states(pid: int) -> dict[int, str]:
    """Return the text of /proc's `status` for each live thread of a process."""
    found = {}
    with suppress(OSError):
        for task in list(Path(f"/proc/{pid}/task").iterdir()):
            with suppress(OSError):
                found[int(task.name)] = (task / "status").read_text()
    return {thread: text for thread, text in found.items() if not re.search(r"State:\t[ZX]", text)}


class Tracer:
    """An strace that is attached to all threads of a server, including later ones."""

    def __init__(self, server: ServerProcess, file: Path, fault: Fault | None = None) -> None:
        self._server, self._file = server, file
        self._spared = {fault.spared} if fault and fault.spared else set()
        self._processes: list[subprocess.Popen[bytes]] = []
        file.write_text("")
        for thread in self._spared:
            # A thread can have only one tracer, and strace can't be told to leave a thread out.
            self._attach(["-o/dev/null", "--trace=none", f"-p{thread}"], thread.__eq__)
        words = ["-fy", "-s0", f"-o{file}", f"--trace={_listed(_KIND_OF)}", f"-p{server.pid}"]
        if fault:
            words.append(f"--inject={_listed(fault.names)}:{fault.effect}")
            words += [f"--trace-path={path}" for path in fault.paths]
        self._attach(words, lambda thread: thread not in self._spared)

    def _attach(self, words: list[str], is_meant: Callable[[int], bool]) -> None:
        process = subprocess.Popen(["strace", "-qq", *words], stderr=subprocess.DEVNULL)
        self._processes.append(process)

        def is_attached() -> bool:
            states = thread_states(self._server.pid).items()
            assert process.poll() is None or not self._server.alive, "strace has failed"
            return all(
                f"TracerPid:\t{process.pid}\n" in text for it, text in states if is_meant(it)
            )

        eventually(is_attached, "strace is attached")

    def has_fired(self) -> bool:
        return "(INJECTED)" in self._file.read_text()

    def calls(self) -> list[Call]:
        """Return the calls so far, in the order in which they returned."""
        begun, found = {}, []
        for thread, text in re.findall(r"^(\d+) +(.*)\n", self._file.read_text(), re.MULTILINE):
            if text.endswith(_UNFINISHED):
                begun[thread] = text.removesuffix(_UNFINISHED)
                continue
            if text.startswith("<... "):
                text = begun.pop(thread, "") + text.partition(" resumed>")[2]
            found.append(_parse(int(thread), text))
        return [call for call in found if call]

    @contextmanager
    def detached(self) -> Iterator[None]:
        """Lift the fault. The server is frozen until the block ends.

        If strace left a thread in the middle of a failed call, that call would return ENOSYS.
        """
        begin = len(self._file.read_text())
        self._server.send_signal(signal.SIGSTOP)

        def is_frozen() -> bool:
            text = self._file.read_text()[begin:]
            frozen = re.findall(r"^(\d+) +--- stopped by SIGSTOP", text, re.MULTILINE)
            return set(thread_states(self._server.pid)) <= {*map(int, frozen), *self._spared}

        eventually(is_frozen, "the server is frozen")
        self.close()
        yield
        self._server.send_signal(signal.SIGCONT)

    def close(self) -> None:
        for process in self._processes:
            process.kill()
            process.wait(WAIT_S)
