"""Tests that one secret closes every port, and that keys leave the machine only over TLS."""

import pytest
from ticketing_server.testing import make_certificates

from tests.programs.servers import Server, run

VALUE = "0123456789abcdef0123456789abcdef"
SECRET = {"TICKETING_SECRET": VALUE}
CLUSTER_SECRET = {"TICKETING_CLUSTER_SECRET": f"nodes-{VALUE}"}
TLS = "--tls-cert=a --tls-key=b"
PEER_TLS = "--peer-tls-cert=a --peer-tls-key=b --peer-tls-ca=c"
PLAINTEXT = "TICKETING_ALLOW_PLAINTEXT=on"


def node(host):
    nodes = ",".join(f"{host}:{n}/127.0.0.1:{n + 3}" for n in (1, 2, 3))
    return f"--cluster={nodes} --slot=0 --data-dir=data"


@pytest.mark.parametrize(
    ("words", "variables", "needed", "cures"),
    [
        ("--listen=0.0.0.0:0", SECRET, PLAINTEXT, [TLS, "--allow-plaintext=on"]),
        (node("192.0.2.1"), CLUSTER_SECRET, PLAINTEXT, [PEER_TLS, "--allow-plaintext=on"]),
        (f"{node('127.0.0.1')} --peer-listen=[::]:1", CLUSTER_SECRET, PLAINTEXT, [PEER_TLS]),
        (node("127.0.0.1"), SECRET, "--cluster-secret-file", [PEER_TLS, "--cluster-secret-file=s"]),
        ("--admin-listen=127.0.0.1:0", SECRET, "--admin-secret-file", ["--admin-secret-file=s"]),
        (
            f"--admin-listen=127.0.0.1:0 {TLS} --tls-client-ca=c",
            {},
            "--admin-secret-file",
            ["--admin-tls-cert=a --admin-tls-key=b --admin-tls-client-ca=c"],
        ),
    ],
)
def test_an_open_port_is_refused_with_its_cure(program, tmp_path, words, variables, needed, cures):
    (tmp_path / "s").write_text(f"other-{VALUE}")
    variables = variables | {"TICKETING_DATA_DIR": "off"}
    refused = run(program, "--check", *words.split(), cwd=tmp_path, **variables)
    assert refused.returncode == 2
    assert needed in refused.stderr
    for cure in cures:
        command = f"--print-settings {words} {cure}".split()
        assert run(program, *command, cwd=tmp_path, **variables).returncode == 0


def test_one_error_names_all_that_is_missing(program, tmp_path):
    words = f"--check {node('192.0.2.1')} --listen=0.0.0.0:4 --admin-listen=127.0.0.1:0"
    refused = run(program, *words.split(), cwd=tmp_path, **SECRET)
    for flag in ("--tls-cert", "--cluster-secret-file", "--peer-tls-cert", "--admin-secret-file"):
        assert flag in refused.stderr.partition("try:")[0]


def test_a_private_socket_needs_no_admin_secret(program, tmp_path_factory):
    path = tmp_path_factory.mktemp("admin") / "s"
    with Server(program, VALUE, admin_listen=f"unix:{path}"):
        assert path.stat().st_mode & 0o777 == 0o600


def warnings_of(program, *words, **variables):
    ports = ["--listen=127.0.0.1:0", "--http-listen=127.0.0.1:0"]
    done = run(program, "--check", *ports, *words, **variables)
    assert done.returncode == 0, done.stderr
    return done.stderr


def test_every_unknown_variable_gets_a_warning(program):
    unknown = ("TLS_CLIENT_CA_FILE", "CLIENT_CA_FILE", "CA_FILES", "COLOUR", "PORT")
    known = ("URL", "CA_FILE", "KEY_PREFIX", "TOKEN")
    of_kubernetes = ("A_SERVICE_HOST", "A_SERVICE_PORT_HTTP", "A_PORT", "A_PORT_5225_TCP_ADDR")
    variables = {f"TICKETING_{name}": "x" for name in unknown + known + of_kubernetes}
    log = warnings_of(program, **variables)
    assert log.count("is not a setting") == len(unknown)
    for name in unknown:
        assert f"TICKETING_{name} is not a setting" in log
    assert "_CA_FILE is not a setting; did you mean TICKETING_TLS_CLIENT_CA?" in log
    assert "mean TICKETING_CA_FILE" not in log


def test_a_secret_that_has_become_part_of_a_name_is_not_logged(program):
    log = warnings_of(program, TICKETING_SECREThunter2="=")
    assert ("is not a setting" in log, "hunter2" in log) == (True, False)


@pytest.mark.parametrize("mode", [0o600, 0o644])
def test_every_public_secret_and_key_gets_a_warning(program, tmp_path, mode):
    made = make_certificates(tmp_path)
    files = {"tls-key": made.server_key, "admin-tls-key": made.client_key}
    for name in ("secret-file", "admin-secret-file", "http-token-file"):
        files[name] = tmp_path / name
        files[name].write_text(f"{name}-{VALUE}")
    for path in files.values():
        path.chmod(mode)
    words = [f"--{name}={path}" for name, path in files.items()]
    words += [f"--tls-cert={made.server_cert}", f"--admin-tls-cert={made.client_cert}"]
    log = warnings_of(program, "--admin-listen=127.0.0.1:0", *words)
    for path in files.values():
        assert (f"can read or write {path}" in log) == (mode == 0o644)


def test_printed_settings_have_no_control_characters(program, tmp_path):
    done = run(program, "--print-settings", f"--data-dir={tmp_path}/a\x1b[2J\nb\u202ec")
    assert f"{tmp_path}/a\\x1b[2J\\x0ab\\xe2\\x80\\xaec" in done.stdout
