"""Authentication for the handshake of versions 4 and 5.

Computes and verifies the MACs that prove knowledge of a secret.
"""

from collections.abc import Callable, Sequence
from hmac import compare_digest, digest
from typing import Protocol

from ticketing_server.protocol import constants_gen as c

NONCE_BYTES = 16
FINGERPRINT_STANDALONE = bytes(32)


class NamedSecret(Protocol):
    """A named secret. Logs and administration tools show only the name."""

    @property
    def name(self) -> str:
        """A short name that identifies the secret to operators."""

    @property
    def value(self) -> bytes:
        """The secret itself, which is never shown."""

    @property
    def prefix(self) -> bytes | None:
        """The start of every key that the secret gives access to, or None if it gives none."""


def greeting(mode: int, slot: int, nonce: bytes) -> bytes:
    """Return the greeting: the 26 bytes that the server sends as soon as a client connects."""
    versions = bytes((c.PROTOCOL_VERSION_MIN, c.PROTOCOL_VERSION))
    return c.GREETING_MAGIC + versions + bytes((mode, slot)) + nonce


def client_mac(secret: bytes, greeting: bytes, covered: bytes) -> bytes:
    """Return the expected MAC for a hello frame. `covered` holds the frame's other fields."""
    return digest(secret, c.MAC_CONTEXT_CLIENT + greeting + covered, "sha256")


def proof(
    secret: bytes, greeting: bytes, client_nonce: bytes, fields: bytes, leader: bytes
) -> bytes:
    """Return the MAC for the welcome frame, which proves that the server knows the secret.

    `fields` holds the frame's `role`, `keepalive_s` and `fingerprint` fields.
    """
    message = c.MAC_CONTEXT_SERVER + greeting + client_nonce + fields + leader
    return digest(secret, message, "sha256")


class Secrets:
    """The secrets that the server accepts.

    If none are configured, clients authenticate with an empty string as their secret.
    """

    def __init__(self, secrets: Sequence[NamedSecret]) -> None:
        self._secrets = [(secret.name, secret.value) for secret in secrets] or [("", b"")]
        self._prefixes = {secret.value: secret.prefix for secret in secrets}
        self._names = {value: name for name, value in self._secrets}
        self.names = [name for name, _ in self._secrets]
        self._owners: dict[bytes, str] = {}
        for secret in sorted(secrets, key=lambda secret: secret.name):
            if secret.prefix:
                self._owners.setdefault(secret.prefix, secret.name)
        self._lengths = sorted(set(map(len, self._owners)), reverse=True)

    @property
    def mismatch_text(self) -> str:
        """The error text for a client whose MAC doesn't match any of the secrets."""
        if self._secrets == [("", b"")]:
            return "mac: the client uses a secret, but this server has none"
        return "mac matches none of the server's secrets"

    def __contains__(self, value: bytes) -> bool:
        """Return whether a secret that was accepted earlier is one of these. Not constant-time."""
        return value in self._names

    def name_of(self, value: bytes) -> str:
        """Return the name that `match` gives one of these secrets."""
        return self._names[value]

    def owner_of(self, key: bytes) -> str:
        """Return the name of the restricted secret with the longest prefix of a key, or ""."""
        for length in self._lengths:
            if name := self._owners.get(key[:length]):
                return name
        return ""

    def prefix_of(self, value: bytes) -> bytes | None:
        """Return the key prefix of one of these secrets, or None if it has no access rule."""
        return self._prefixes.get(value, b"")

    def match(self, given: bytes, expected: Callable[[bytes], bytes]) -> tuple[str, bytes] | None:
        """Return the name and value of the secret that produced a MAC, or None if none did.

        `given` is the MAC to check, and `expected` computes the correct MAC for a secret. Every
        secret is checked with a constant-time comparison, so the response time reveals nothing
        about the secrets.
        """
        found = None
        for name, value in self._secrets:
            if compare_digest(given, expected(value)):
                found = (name, value)
        return found


def refusal_delay_ms(entropy: bytes) -> int:
    """Return a random delay, in milliseconds, to apply before rejecting an incorrect MAC.

    The delay is derived from the first two bytes of `entropy`.
    """
    spread = c.AUTH_FAILED_DELAY_MS_MAX - c.AUTH_FAILED_DELAY_MS_MIN
    return c.AUTH_FAILED_DELAY_MS_MIN + int.from_bytes(entropy[:2], "big") * spread // 0xFFFF
