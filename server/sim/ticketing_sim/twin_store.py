"""Repeats every call to the Python store on the Rust store, and compares what both do to the files.

The Python store works on the given directory, with all its faults. The Rust store then gets a copy
of the files as they were before the call. It must make the same changes in the same order, and each
of them fails if it has failed for Python.
"""

import builtins
import errno
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import count, tee
from typing import Any, NamedTuple, cast

import ticketing_rust_node
from ticketing_server.cluster.successor import stored_succession
from ticketing_server.raft.state import Restored
from ticketing_server.storage.directory import Directory, UnusableDirectory
from ticketing_server.storage.stop_files import refuse_if_stopped
from ticketing_server.storage.store import DEFAULT_SIZES, Opened, Sizes, Store

from ticketing_sim.difference import Difference

_CHANGES = ("create", "write_at", "sync", "rename", "unlink", "sync_directory")


class Copy:
    """A `Directory` in memory that begins with the files of another one."""

    def __init__(self, directory: Directory) -> None:
        self.label = directory.label
        self._files = {name: directory.read(name) for name in directory.list()}

    def list(self) -> builtins.list[str]:
        return sorted(self._files)

    def size(self, name: str) -> int:
        return len(self.read(name))

    def read(self, name: str) -> bytes:
        if name not in self._files:
            raise FileNotFoundError(errno.ENOENT, "no such file", name)
        return self._files[name]

    def create(self, name: str, size: int) -> None:
        self._files[name] = bytes(size)

    def write_at(self, name: str, offset: int, data: bytes) -> None:
        old = memoryview(self.read(name).ljust(offset, b"\0"))
        self._files[name] = b"".join((old[:offset], data, old[offset + len(data) :]))

    def sync(self, name: str) -> None:
        """Do nothing, because a copy never loses power."""

    def rename(self, name: str, to: str) -> None:
        self._files[to] = self._files.pop(name)

    def unlink(self, name: str) -> None:
        self._files.pop(name, None)

    def sync_directory(self) -> None:
        """Do nothing, because a copy never loses power."""


class _Side:
    """One store's directory. It passes reads to `below`, and changes to `change`."""

    def __init__(self, below: Directory, change: Callable[..., None]) -> None:
        self.below = below
        self._change = change

    def __getattr__(self, name: str) -> Any:
        return partial(self._change, name) if name in _CHANGES else getattr(self.below, name)


class _Failure(NamedTuple):
    """The part of an exception that must be the same in both languages."""

    kind: str
    detail: object

    @classmethod
    def of(cls, error: BaseException) -> _Failure:
        return cls(type(error).__name__, error.errno if isinstance(error, OSError) else str(error))


class Twins:
    """Gives each language its side of one directory, and runs pairs of calls."""

    def __init__(self, directory: Directory) -> None:
        self._directory = directory
        self._echo = _Side(directory, self._repeat)
        self.for_python = cast(Directory, _Side(directory, self._record))
        self.for_rust = cast(Directory, self._echo)
        self.is_in_call = False
        self._changes: deque[tuple[tuple[object, ...], BaseException | None]] = deque()
        """The changes that Python has made and Rust has yet to make, each with its failure."""

    def run[T](self, what: str, python: Callable[[], T], rust: Callable[[], T]) -> tuple[T, T]:
        """Make both calls and return their results, or raise the exception that both raise."""
        self._echo.below = Copy(self._directory)
        self._changes.clear()
        self.is_in_call = True
        try:
            ours = _outcome(python)
        finally:
            self.is_in_call = False
        theirs = _outcome(rust)
        if isinstance(theirs, Difference):
            raise Difference(f"{what}: {theirs}")
        if isinstance(ours, BaseException) or isinstance(theirs, BaseException):
            one, other = (
                _Failure.of(it) if isinstance(it, BaseException) else it for it in (ours, theirs)
            )
            expect_equal(what, one, other)
        expect_equal(f"{what}: the changes left", [call for call, _ in self._changes], [])
        if isinstance(ours, BaseException):
            raise ours
        return ours, cast(T, theirs)

    def _record(self, name: str, *arguments: object) -> None:
        try:
            getattr(self._directory, name)(*arguments)
        except BaseException as error:
            self._changes.append(((name, *arguments), error))
            raise
        self._changes.append(((name, *arguments), None))

    def _repeat(self, name: str, *arguments: object) -> None:
        expected, error = self._changes.popleft() if self._changes else (None, None)
        expect_equal("the next change", expected, (name, *arguments))
        if error is not None:
            raise error
        getattr(self._echo.below, name)(*arguments)


def _outcome[T](call: Callable[[], T]) -> T | BaseException:
    try:
        return call()
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # A simulated power cut is no `Exception`.
        return error


def expect_equal(what: str, python: object, rust: object) -> None:
    """Raise `Difference` unless both languages have the same value."""
    if python != rust:
        raise Difference.between(what, python, rust)


def _repeated(name: str) -> Any:
    """Return a method that makes a call on both stores."""

    def method(self: TwinStore, *arguments: object, **named: object) -> object:
        in_python = partial(getattr(Store, name), self, *arguments, **named)
        if not hasattr(self, "twin") or self.twins.is_in_call:
            # The store calls itself, and the Rust store will do the same.
            return in_python()
        in_rust = partial(getattr(self.twin, name), *arguments, **named)
        ours, theirs = self.twins.run(name, in_python, in_rust)
        expect_equal(name, ours, theirs)
        self.compare(name)
        return ours

    return method


class TwinStore(Store):
    """A store that raises `Difference` as soon as the Rust store would act differently."""

    twins: Twins
    twin: ticketing_rust_node.Store

    @classmethod
    def open(
        cls,
        directory: Directory,
        entropy: Iterator[int],
        sizes: Sizes = DEFAULT_SIZES,
        check: Callable[[Restored, bytes | None], None] = lambda restored, file: None,
    ) -> Opened:
        """Open both stores. They must recover the same state, or refuse with the same message."""
        twins, (numbers, again) = Twins(directory), tee(entropy)
        ours, theirs = twins.run(
            "open",
            partial(super().open, twins.for_python, numbers, sizes, check),
            partial(ticketing_rust_node.Store.open, twins.for_rust, again, sizes),
        )
        expect_equal("open", ours[1:], theirs[1:])
        store = cast(TwinStore, ours.store)
        store.twins, store.twin = twins, cast(ticketing_rust_node.Store, theirs.store)
        store.compare("open")
        expect_equal("the size of the log", store.wal_bytes, store.twin.wal_bytes)
        return ours

    write = _repeated("write")
    stage_snapshot = _repeated("stage_snapshot")
    mark_snapshot = _repeated("mark_snapshot")
    read_snapshot = _repeated("read_snapshot")
    drop_through = _repeated("drop_through")
    note_cluster = _repeated("note_cluster")
    prepare = _repeated("prepare")

    def compare(self, after: str) -> None:
        """Compare what the stores say about themselves."""
        for name in ("identity", "notes", "was_cut", "is_full", "snapshot"):
            expect_equal(f"{name} after {after}", getattr(self, name), getattr(self.twin, name))


def compare_openings(directory: Directory, sizes: Sizes) -> None:
    """Let both languages start on a copy of a directory, and compare all that they find and do."""
    twins = Twins(Copy(directory))
    with suppress(UnusableDirectory):
        python = partial(refuse_if_stopped, twins.for_python)
        twins.run(
            "stop files", python, partial(ticketing_rust_node.refuse_if_stopped, twins.for_rust)
        )
        opened = TwinStore.open(Copy(directory), count(1), sizes)
        store = cast(TwinStore, opened.store)
        expect_equal("the succession", stored_succession(opened), store.twin.stored_succession())
        store.compare("reading the succession")
