"""Authenticates callers and identifies them for logging."""

from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256
from hmac import compare_digest

from ticketing_server.settings.secrets import Secret

HEADER = "authorization"
OPEN_METHOD = "/grpc.health.v1.Health/Check"
"""The gRPC method that needs no secret, because health probes don't send one.

It reveals only whether the server is ready.
"""
_SCHEME = "bearer"


class Guard:
    """Authenticates admin calls against the configured secrets."""

    def __init__(self, secrets: Sequence[Secret]) -> None:
        """Require callers to present one of these secrets. If there are none, allow all calls."""
        self.replace(secrets)

    def replace(self, secrets: Sequence[Secret]) -> None:
        """Replace the set of accepted secrets."""
        # Store fixed-length digests, so that the time taken by a comparison doesn't reveal a
        # secret's length.
        self._secrets = [(secret.name, sha256(secret.value).digest()) for secret in secrets]

    def refusal(self, method: str, metadata: Iterable[tuple[str, str | bytes]]) -> str:
        """Return the reason for rejecting a call, or "" if the call is allowed."""
        if not self._secrets or method == OPEN_METHOD:
            return ""
        given = _bearer(metadata)
        if given is None:
            return (
                "this server requires a secret for administration; try: --secret-file FILE,"
                " TICKETING_ADMIN_SECRET_FILE or TICKETING_ADMIN_SECRET"
            )
        if not self._match(given):
            return "wrong secret; compare it with the server's --admin-secret-file"
        return ""

    def caller(
        self,
        metadata: Iterable[tuple[str, str | bytes]],
        identity: Mapping[str, Iterable[bytes]],
    ) -> str:
        """Return the name that identifies the caller in the log.

        The name comes from the secret or certificate that the caller presented. It is empty if the
        caller presented neither.
        """
        given = _bearer(metadata)
        if given is not None and (name := self._match(given)):
            return name
        return b",".join(identity.get("x509_common_name", ())).decode("utf-8", "backslashreplace")

    def _match(self, given: bytes) -> str:
        digest = sha256(given).digest()
        found = ""
        for name, wanted in self._secrets:
            if compare_digest(digest, wanted):
                found = name
        return found


def bearer(secret: str) -> tuple[str, str]:
    """Return the gRPC metadata that carries a caller's secret."""
    return HEADER, f"Bearer {secret}"


def _bearer(metadata: Iterable[tuple[str, str | bytes]]) -> bytes | None:
    for name, value in metadata:
        if name == HEADER:
            text = value.encode() if isinstance(value, str) else value
            scheme, _, given = text.partition(b" ")
            if scheme.lower() == _SCHEME.encode():
                return given.strip()
    return None
