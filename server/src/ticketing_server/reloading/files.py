"""Reloads secret, access and TLS files, on request and when they change.

Files are polled in a thread, so that a hung file system can't block the event loop. If a file can't
be used, its old contents stay in use, and the failure is reported until the file is repaired.
"""

import asyncio
import itertools
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Protocol

from ticketing_server.driver.threads import in_thread
from ticketing_server.settings import access
from ticketing_server.settings.access import Rule
from ticketing_server.settings.permissions import unreadable
from ticketing_server.settings.secrets import Secret, read_secret_file
from ticketing_server.settings.table import Settings
from ticketing_server.settings.tls import TlsError

POLL_S = 2.0
POLLS_PER_REMINDER = 30


class Watched(Protocol):
    """Files that can be reloaded."""

    def reload(self) -> None:
        """Load the files as they are."""

    async def poll(self) -> None:
        """Load the files if they have changed."""

    def remind(self) -> None:
        """Report again why the files can't be loaded, if that is so."""


async def watch(files: Watched) -> None:
    """Poll the files until the task is cancelled."""
    for polls in itertools.count(1):
        await asyncio.sleep(POLL_S)
        if polls % POLLS_PER_REMINDER == 0:
            files.remind()
        await files.poll()


class _Failure(NamedTuple):
    reason: str


class _Unusable(ValueError):
    """Raised if a file can't be used. The message names the file."""


def _read[T](path: Path, read: Callable[[Path], T]) -> T:
    try:
        return read(path)
    except _Unusable:
        raise
    except OSError as error:
        raise _Unusable(f"{path} {unreadable(path, error)}") from None
    except ValueError as error:
        raise _Unusable(f"{path}: {error}") from None


class SecretFile[T]:
    """A file of secrets, or of a token; see `Watched`."""

    def __init__(
        self,
        path: Path,
        read: Callable[[Path], T],
        in_use: T,
        use: Callable[[T], None],
        failed: Callable[[str], None],
    ) -> None:
        """`use` receives each new result of `read`, and `failed` the reason for each failure."""
        self._path = path
        self._read = read
        self._use = use
        self._failed = failed
        self._handled: T | _Failure = in_use
        self._polled: T | _Failure | None = None
        # A pipe, such as the shell's `<(command)`, can be read only once.
        self._is_file = os.path.isfile(path)

    @property
    def is_failing(self) -> bool:
        """Whether the last attempt to load the file failed."""
        return isinstance(self._handled, _Failure)

    def remind(self) -> None:
        """Report again why the file can't be loaded, if that is so."""
        if isinstance(self._handled, _Failure):
            self._failed(self._handled.reason)

    def reload(self) -> None:
        """Load the file as it is."""
        if self._is_file:
            self._handle(self._read_current())

    async def poll(self) -> None:
        """Load the file if it has changed, but is the same as at the previous poll.

        A file that is still being written may end with half a line, which is a valid secret.
        """
        if not self._is_file:
            return
        found = await in_thread("watch", self._read_current)
        if found == self._polled and found != self._handled:
            self._handle(found)
        self._polled = found

    def _read_current(self) -> T | _Failure:
        try:
            return _read(self._path, self._read)
        except _Unusable as error:
            return _Failure(str(error))

    def _handle(self, found: T | _Failure) -> None:
        self._handled = found
        self._polled = None
        if isinstance(found, _Failure):
            self._failed(found.reason)
        else:
            self._use(found)


class Access(NamedTuple):
    """The clients' secrets with their prefixes, and the rules that these come from."""

    secrets: tuple[Secret, ...]
    rules: tuple[Rule, ...]
    secrets_failure: str = ""
    """Why the secret file can't be loaded, if that is so."""
    rules_failure: str = ""

    @property
    def is_partial(self) -> bool:
        """Whether a file can't be loaded, so that `secrets` is what is left of the earlier ones."""
        return bool(self.secrets_failure or self.rules_failure)


class _Pair(SecretFile[Access]):
    """Watches two files, of which one may be loaded in part while the other fails."""

    def remind(self) -> None:
        if isinstance(found := self._handled, Access):
            for reason in filter(None, (found.secrets_failure, found.rules_failure)):
                self._failed(reason)

    def _handle(self, found: Access | _Failure) -> None:
        super()._handle(found)
        self.remind()


class AccessFiles:
    """Reloads the secret file and the access file as a pair.

    While one of them can't be loaded, the other can take access away, but can't give any.

    It also makes sure that no edit, of whichever file, lets a restricted secret open more than its
    keys.
    """

    def __init__(self, settings: Settings) -> None:
        """Start with the files' contents in `settings`."""
        self._in_use = Access(settings.secrets, settings.rules)
        self._privileged = settings.privileged
        self._has_rules = settings.access_file is not None
        self._secret_file, self._access_file = (
            path if path is not None and os.path.isfile(path) else None
            for path in (settings.secret_file, settings.access_file)
        )

    def pair(self, use: Callable[[Access], None], failed: Callable[[str], None]) -> list[Watched]:
        """Return the watcher for the two files, if one of them can be read again."""

        def remember(found: Access) -> None:
            before, self._in_use = self._in_use, found
            if not found.is_partial or found.secrets != before.secrets:
                use(found)

        path = self._access_file or self._secret_file
        return (
            []
            if path is None
            else [_Pair(path, self._read_current, self._in_use, remember, failed)]
        )

    def failing(self) -> dict[str, bool]:
        """Return whether each of the watched files fails to load, by the name of its setting."""
        files = (
            ("secret-file", self._secret_file, self._in_use.secrets_failure),
            ("access-file", self._access_file, self._in_use.rules_failure),
        )
        return {name: bool(failure) for name, path, failure in files if path is not None}

    def guarded[Keys: (str, tuple[Secret, ...])](
        self, what: str, read: Callable[[Path], Keys], use: Callable[[Keys], None]
    ) -> tuple[Callable[[Path], Keys], Callable[[Keys], None]]:
        """Wrap `read` and `use` of the file that opens `what`, to keep restricted secrets out."""

        def checked(path: Path) -> Keys:
            found = read(path)
            if self._has_rules:
                # `_restricted` guards the values in use, so they never hold back a removal here.
                added = set(_values(found)).difference(self._privileged[what])
                access.check_apart(self._in_use.secrets + self._next(), what, added)
            return found

        def remember(found: Keys) -> None:
            self._privileged[what] = _values(found)
            use(found)

        return checked, remember

    def _read_current(self, path: Path) -> Access:
        in_use = self._in_use
        try:
            secrets = self._secrets()
            failure = ""
        except _Unusable as error:
            secrets = in_use.secrets
            failure = str(error)
        try:
            found = _read(path, lambda _: self._restricted(secrets))
        except _Unusable as error:
            values = set(_values(secrets))
            left = tuple(secret for secret in in_use.secrets if secret.value in values)
            return Access(left, in_use.rules, failure, str(error))
        if failure:
            narrowed = tuple(map(access.narrower, secrets, found.secrets, strict=True))
            return Access(narrowed, found.rules, failure)
        return found

    def _restricted(self, secrets: tuple[Secret, ...]) -> Access:
        rules = self._rules()
        if self._has_rules:
            secrets = access.restrict(secrets, rules)
            for what, values in self._privileged.items():
                access.check_apart(secrets, what, values)
        return Access(secrets, rules)

    def _next(self) -> tuple[Secret, ...]:
        """Return the secrets that are about to be loaded. One file may serve two settings."""
        secrets = self._in_use.secrets
        rules = self._in_use.rules
        with suppress(ValueError):
            secrets = self._secrets()
        with suppress(ValueError):
            return access.restrict(secrets, self._rules())
        with suppress(ValueError):
            return access.restrict(secrets, rules)
        return access.restrict(secrets, ())

    def _secrets(self) -> tuple[Secret, ...]:
        path = self._secret_file
        return self._in_use.secrets if path is None else _read(path, read_secret_file)

    def _rules(self) -> tuple[Rule, ...]:
        path = self._access_file
        return self._in_use.rules if path is None else _read(path, access.read_access_file)


def _values(found: str | tuple[Secret, ...]) -> list[bytes]:
    return [found.encode()] if isinstance(found, str) else [secret.value for secret in found]


class CertificateFiles:
    """The TLS files of one listener; see `Watched`."""

    def __init__(
        self, changed: Callable[[], bool], load: Callable[[], None], failed: Callable[[str], None]
    ) -> None:
        """If `load` raises an error, `failed` receives the reason."""
        self._changed = changed
        self._load = load
        self._failed = failed
        self.is_failing = False

    def remind(self) -> None:
        """Try again after a failure, because a change of permissions doesn't count as a change."""
        if self.is_failing:
            self.reload()

    def reload(self) -> None:
        """Load the files as they are."""
        try:
            self._load()
        except (OSError, TlsError) as error:
            self.is_failing = True
            self._failed(str(error))
        else:
            self.is_failing = False

    async def poll(self) -> None:
        """Load the files if they have changed."""
        if await in_thread("watch", self._changed):
            self.reload()
