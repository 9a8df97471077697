"""The secrets and certificates that nodes use to authenticate each other."""

from dataclasses import replace

from ticketing_server.driver.peers.host import PeerKeys
from ticketing_server.settings.secrets import Secret
from ticketing_server.settings.table import ClusterSettings
from ticketing_server.settings.tls import TlsReloader, dial_context

_NO_SECRET = b""


class Keyring:
    """Loads the cluster's secrets and this node's certificates."""

    def __init__(self, settings: ClusterSettings) -> None:
        """Load the TLS files, raising TlsError on failure."""
        self._secrets = settings.secrets
        self._tls = TlsReloader(settings.tls) if settings.tls is not None else None
        self.keys = self._make()

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the cluster's secrets. This node authenticates with the first secret."""
        return tuple(secret.name for secret in self._secrets)

    @property
    def expires_unix_s(self) -> dict[str, float]:
        """Each certificate's expiry time, as a Unix timestamp in seconds.

        The keys are "peer" for this node's certificate and "peer_ca" for the CA certificate.
        """
        found = self._tls.expires_unix_s if self._tls is not None else {}
        names = {"server": "peer", "client_ca": "peer_ca"}
        return {names[use]: end for use, end in found.items()}

    @property
    def warnings(self) -> list[str]:
        """The warnings about the TLS files."""
        return self._tls.warnings if self._tls is not None else []

    def replace_secrets(self, secrets: tuple[Secret, ...]) -> None:
        """Put other secrets into `keys`."""
        self._secrets = secrets
        self.keys = replace(self.keys, secrets=[secret.value for secret in secrets])

    def reload_tls(self) -> None:
        """Reload the certificates into `keys`. On TlsError, the old ones stay in use."""
        if self._tls is not None:
            self._tls.reload()
            self.keys = self._make()

    def changed(self) -> bool:
        """Return whether a TLS file has changed since it was last loaded."""
        return self._tls is not None and self._tls.changed()

    def _make(self) -> PeerKeys:
        values = [secret.value for secret in self._secrets] or [_NO_SECRET]
        if self._tls is None:
            return PeerKeys(values)
        return PeerKeys(values, dial_context(self._tls.files), self._tls.context)
