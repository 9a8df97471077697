"""The host name and the TLS flags with which a node dials its peer."""

from ticketing_server.testing import Certificates

NAME = "b.example"


def tls_flags(own: Certificates, trusted: Certificates) -> list[str]:
    files = {"cert": own.server_cert, "key": own.server_key, "ca": trusted.ca}
    return [f"--peer-tls-{name}={path}" for name, path in files.items()]
