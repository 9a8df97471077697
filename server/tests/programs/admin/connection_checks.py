"""Checks how an admin tool explains failed connections, for any pair of tool and server."""

from pathlib import Path

from ticketing_server.admin.cli.errors import NO_ANSWER, USAGE
from ticketing_server.testing import Certificates

from tests.programs.admin_tool import Tool, at
from tests.programs.servers import Server


def check_wrong_addresses(tool: Tool, server: Server) -> None:
    assert tool.refusal(NO_ANSWER, "status", "--address", "unix:/nowhere") == (
        "can't connect to unix:/nowhere (No such file or directory); start the server with"
        " --admin-listen unix:/nowhere, or set --address"
    )
    clients = ":".join(map(str, server.address))
    assert tool.refusal(NO_ANSWER, "status", "--address", clients).startswith(
        f"{clients} doesn't answer as expected: check that this is the server's --admin-listen,"
        " and add --tls-ca FILE if it uses TLS; "
    )


def check_tls_options(
    program: list[str], tool: Tool, certificates: Certificates, tmp_path: Path
) -> None:
    c = certificates
    settings = {
        "admin_listen": "127.0.0.1:0",
        "admin_tls_cert": str(c.server_cert),
        "admin_tls_key": str(c.server_key),
        "admin_tls_client_ca": str(c.ca),
    }
    with Server(program, **settings) as server:
        status = ("status", *at(server))
        own = ("--tls-cert", str(c.client_cert), "--tls-key", str(c.client_key))
        tool.output(*status, "--tls-ca", str(c.ca), *own)
        tool.output(*status, "--tls-ca", str(c.ca), *own, "--tls-name", "localhost")
        no_tls = f"no TLS connection to {at(server)[1]}: check that --tls-ca signed"
        assert tool.refusal(NO_ANSWER, *status, "--tls-ca", str(c.ca)).startswith(no_tls)
        assert tool.refusal(NO_ANSWER, *status, "--tls", *own).startswith(no_tls)
        wrong_name = ("--tls-ca", str(c.ca), *own, "--tls-name", "elsewhere")
        assert tool.refusal(NO_ANSWER, *status, *wrong_name).startswith(no_tls)
        assert tool.refusal(NO_ANSWER, *status).startswith(f"{at(server)[1]} doesn't answer as")
        nothing = tmp_path / "nothing.pem"
        assert tool.refusal(USAGE, *status, "--tls-ca", str(nothing)) == (
            f"--tls-ca: {str(nothing)!a} can't be read: No such file or directory"
        )
        nothing.write_text("nothing")
        assert tool.refusal(USAGE, *status, "--tls-ca", str(nothing)) == (
            f"--tls-ca: {str(nothing)!a} contains no certificate"
        )
