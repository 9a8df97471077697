"""Hands the contents of reloaded files to the server's components, and logs each reload."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from ticketing_server.admin.service.console import ConsoleActions
from ticketing_server.driver.clients.listener import Server
from ticketing_server.driver.logger import Logger
from ticketing_server.driver.peers.keys import Keyring
from ticketing_server.reloading.files import (
    Access,
    AccessFiles,
    CertificateFiles,
    SecretFile,
    Watched,
)
from ticketing_server.settings import access
from ticketing_server.settings.secrets import (
    Secret,
    new_secret,
    read_admin_secret_file,
    read_secret_file,
    read_token_file,
    weak_secrets,
)
from ticketing_server.settings.table import ADMINISTRATION, PAGES, PEER_PORT, Settings
from ticketing_server.settings.tls import TlsReloader
from ticketing_server.web.metrics import ServerState
from ticketing_server.web.site import Site

if TYPE_CHECKING:
    from ticketing_server.admin.service.listening import AdminServer, AdminTls
    from ticketing_server.driver.node_driver import NodeDriver

_WHAT = {
    "secret-file": "secrets",
    "admin-secret-file": "admin",
    "admin-tls": "admin",
    "tls": "tls",
    "http-token-file": "token",
    "cluster-secret-file": "peers",
    "peer-tls": "peers",
}
"""The log's field `what` for each value of the metric's label `file`."""


@dataclass(slots=True)
class Reloader:
    """The components that use secrets and certificates."""

    log: Logger
    state: ServerState
    server: Server
    tls: TlsReloader | None
    pages: Site
    console_actions: ConsoleActions
    admin: AdminServer | None
    keyring: Keyring | None
    driver: NodeDriver | None

    def watchers(self, settings: Settings) -> list[Watched]:
        """Return a watcher for each file that can be read again, and add them to the metrics."""
        access_files = AccessFiles(settings)
        failed = self._failed
        watched = access_files.pair(self._use_access, partial(failed, "secret-file"))
        named: dict[str, SecretFile[str] | SecretFile[tuple[Secret, ...]] | CertificateFiles] = {}

        def secret_file[Keys: (str, tuple[Secret, ...])](
            name: str,
            opens: str,
            path: Path | None,
            read: Callable[[Path], Keys],
            in_use: Keys,
            use: Callable[[Keys], None],
        ) -> None:
            if path is not None:
                read, use = access_files.guarded(opens, read, use)
                named[name] = SecretFile(path, read, in_use, use, partial(failed, name))

        def certificates(
            name: str, files: TlsReloader | AdminTls | Keyring, load: Callable[[], None]
        ) -> None:
            def warn() -> None:
                for warning in files.warnings:
                    self.log.always("warning", "settings", text=warning)

            def reload() -> None:
                load()
                warn()
                self._note_expiry()
                self.log.always("info", "reloaded", {"what": _WHAT[name]})

            warn()
            named[name] = CertificateFiles(files.changed, reload, partial(failed, name))

        secret_file(
            "admin-secret-file",
            ADMINISTRATION,
            settings.admin_secret_file,
            read_admin_secret_file,
            settings.admin_secrets,
            self._use_admin_secrets,
        )
        secret_file(
            "http-token-file",
            PAGES,
            settings.http_token_file,
            read_token_file,
            settings.http_token,
            self._use_token,
        )
        if (tls := self.tls) is not None:
            certificates("tls", tls, lambda: self.server.replace_tls(tls.reload()))
        if (admin := self.admin) is not None and admin.tls is not None:
            certificates("admin-tls", admin.tls, admin.tls.reload)
        if (keyring := self.keyring) is not None and (cluster := settings.cluster) is not None:
            secret_file(
                "cluster-secret-file",
                PEER_PORT,
                cluster.secret_file,
                read_secret_file,
                cluster.secrets,
                partial(self._use_cluster_secrets, keyring),
            )
            if cluster.tls is not None:
                certificates("peer-tls", keyring, partial(self._reload_peer_tls, keyring))
        self._note_expiry()
        self.state.reload_failing = lambda: (
            access_files.failing() | {name: files.is_failing for name, files in named.items()}
        )
        return [*watched, *named.values()]

    def _failed(self, name: str, reason: str) -> None:
        self.log.always("error", "reload_failed", {"what": _WHAT[name]}, text=reason)

    def _use_access(self, found: Access) -> None:
        # A server without secrets admits everyone, so one that nobody knows replaces the last.
        secrets = found.secrets or (Secret("", new_secret().encode(), prefix=None),)
        self.server.configure(self.server.limits, secrets)
        if found.is_partial:
            names = tuple(secret.name for secret in found.secrets)
            self.log.always("warning", "reloaded_in_part", {"what": "secrets", "names": names})
            return
        if found.rules:
            for problem in access.without_rule(secrets, found.rules):
                self.log.always("error", "settings", text=problem)
        for warning in access.without_secret(secrets, found.rules):
            self.log.always("warning", "settings", text=warning)
        self._log_secrets("secrets", secrets)

    def _use_admin_secrets(self, secrets: tuple[Secret, ...]) -> None:
        self.console_actions.replace_secrets(secrets)
        if self.admin is not None:
            self.admin.replace_secrets(secrets)
        self._log_secrets("admin", secrets)

    def _use_token(self, token: str) -> None:
        self.pages.token = token
        self.log.always("info", "reloaded", {"what": "token"})

    def _use_cluster_secrets(self, keyring: Keyring, secrets: tuple[Secret, ...]) -> None:
        keyring.replace_secrets(secrets)
        self._use_keys(keyring)
        self._log_secrets("peers", secrets)

    def _reload_peer_tls(self, keyring: Keyring) -> None:
        keyring.reload_tls()
        self._use_keys(keyring)

    def _use_keys(self, keyring: Keyring) -> None:
        if self.driver is not None and self.driver.peers is not None:
            self.driver.peers.replace_keys(keyring.keys)

    def _log_secrets(self, what: str, secrets: tuple[Secret, ...]) -> None:
        for warning in weak_secrets(secrets):
            self.log.always("warning", "settings", text=warning)
        names = tuple(secret.name for secret in secrets)
        self.log.always("info", "reloaded", {"what": what, "names": names})

    def _note_expiry(self) -> None:
        self.state.certificate_expiry_unix_s = {
            **(self.tls.expires_unix_s if self.tls is not None else {}),
            **(self.keyring.expires_unix_s if self.keyring is not None else {}),
            **(self.admin.expires_unix_s if self.admin is not None else {}),
        }
