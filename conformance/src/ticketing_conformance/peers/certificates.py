"""Creates the TLS test certificates in a temporary directory, once per process."""

import tempfile
from datetime import timedelta
from functools import cache
from pathlib import Path

from ticketing_server.authority import LOCALHOST, issue, new_authority

_VALID, _EXPIRED = timedelta(days=30), timedelta(days=-1)
_FOLDERS: list[tempfile.TemporaryDirectory[str]] = []


@cache
def certificates() -> dict[str, Path]:
    """Return the certificate and key file paths, indexed by name.

    `ca` and `other_ca` are certificate authorities. `cert` is a valid server certificate for
    localhost, 127.0.0.1 and ::1. Clients must reject the other server certificates: `expired_cert`
    has expired, `other_host_cert` was issued for another host name, and `other_cert` was signed by
    `other_ca`. `client_cert` is a valid client certificate. Servers must reject
    `client_expired_cert` and `client_other_cert`. `peer_cert` is for cluster nodes, which act as
    both servers and clients. The private key for `cert` is called `key`, the one for `peer_cert` is
    called `peer_key`, and so on.
    """
    folder = tempfile.TemporaryDirectory(prefix="ticketing-certs-")
    _FOLDERS.append(folder)
    path = Path(folder.name)
    good, other = new_authority("good authority", _VALID), new_authority("other authority", _VALID)
    paths = {"ca": good.save(path, "good-ca")[0], "other_ca": other.save(path, "other-ca")[0]}
    elsewhere, client = ("elsewhere.example",), ("client.example",)
    for name, authority, hosts, uses, valid_for in (
        ("server", good, LOCALHOST, ("server",), _VALID),
        ("expired", good, LOCALHOST, ("server",), _EXPIRED),
        ("other_host", good, elsewhere, ("server",), _VALID),
        ("other", other, LOCALHOST, ("server",), _VALID),
        ("client", good, client, ("client",), _VALID),
        ("peer", good, LOCALHOST, ("server", "client"), _VALID),
        ("client_expired", good, client, ("client",), _EXPIRED),
        ("client_other", other, client, ("client",), _VALID),
    ):
        short = "" if name == "server" else f"{name}_"
        issued = issue(authority, name, hosts, uses, valid_for)
        paths[f"{short}cert"], paths[f"{short}key"] = issued.save(path, name)
    return paths
