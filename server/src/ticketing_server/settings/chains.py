"""Finds the mistakes in a chain that TLS libraries report late, or as something else."""

import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from ticketing_server.settings import pem

SERVER_AUTH = "serverAuth"
CLIENT_AUTH = "clientAuth"
_PURPOSES = {SERVER_AUTH: "1.3.6.1.5.5.7.3.1", CLIENT_AUTH: "1.3.6.1.5.5.7.3.2"}


@contextmanager
def _lenient() -> Iterator[None]:
    """Skip whatever OpenSSL accepts, but the stricter parser doesn't."""
    with suppress(Exception), warnings.catch_warnings(action="ignore"):
        yield


def missing_purpose(chain: bytes, purpose: str) -> str:
    """Return the words after a file's name if its chain can't serve a purpose, or nothing."""
    from cryptography import x509

    for place, der in enumerate(pem.certificates(chain)):
        with _lenient():
            extensions = x509.load_der_x509_certificate(der).extensions
            listed = extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
            if x509.ObjectIdentifier(_PURPOSES[purpose]) not in listed:
                subject = "an authority" if place else "a certificate"
                return f"has {subject} whose extended key usage lacks {purpose}"
    return ""


def fits(chain: bytes, key: bytes) -> list[bool | None]:
    """Return whether the key belongs to each certificate, or None if that is unknown."""
    from cryptography import x509
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    certificates = pem.certificates(chain)
    found: list[bool | None] = [None] * len(certificates)
    with _lenient():
        public = load_pem_private_key(pem.key(key), None).public_key()
        for place, der in enumerate(certificates):
            with _lenient():
                found[place] = x509.load_der_x509_certificate(der).public_key() == public
    return found


def wrong_order(chain: bytes, key: bytes) -> str:
    """Return the words after a file's name if the key's certificate isn't first, or nothing."""
    found = fits(chain, key)
    if True not in found or found[0]:
        return ""
    return (
        "has its certificates in the wrong order, because the key belongs to number"
        f" {found.index(True) + 1} of {len(found)}; put that one first, and its authorities after"
        " it"
    )
