"""Loads the cases in spec/certificates.toml."""

import ssl
import tomllib
from contextlib import suppress

from tools.builds.environments import ROOT

CASES = tomllib.loads((ROOT / "spec/certificates.toml").read_text())
FILES = {
    "cert_file": "{server}",
    "key_file": "{server:key}",
    "ca_file": "{ca}",
    "sends": "{client}",
    "client_key": "{client:key}",
    "client_trusts": "{other}",
}
ED25519_AND_ED448 = bytes.fromhex("08070808")
type Case = dict[str, str]


def is_ed448_enabled() -> bool:
    """Return whether a ClientHello offers Ed448, which the system's openssl.cnf may turn off."""
    hello = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, False, "a").do_handshake()
    return ED25519_AND_ED448 in hello.read()
