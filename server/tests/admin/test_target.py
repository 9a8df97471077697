"""Tests which address the admin command connects to and which secret it presents."""

from argparse import Namespace
from pathlib import Path

import pytest
from ticketing_server.admin.cli.errors import USAGE, AdminError
from ticketing_server.admin.cli.target import Target, target
from ticketing_server.settings.addresses import Address

SECRET = "a-secret-of-administration"


def refusal(env: dict[str, str], **options: object) -> str:
    with pytest.raises(AdminError) as refused:
        target(Namespace(**options), env)
    assert refused.value.exit_code == USAGE
    assert "\n" not in str(refused.value)
    return str(refused.value)


def test_nothing_given_means_this_machine_without_a_secret() -> None:
    assert target(Namespace(), {}) == Target(Address(path="/run/ticketing/admin.sock"))


def test_options_go_before_the_environment(tmp_path: Path) -> None:
    path = tmp_path / "secrets"
    path.write_text(f"ops {SECRET}\nold another-secret-of-it\n")
    env = {
        "TICKETING_ADMIN_ADDRESS": "[::1]:7",
        "TICKETING_ADMIN_SECRET": "the-secret-of-the-environment",
    }
    made = target(Namespace(), env)
    assert (made.address, made.secret) == (Address("::1", 7), "the-secret-of-the-environment")
    made = target(Namespace(address="unix:/a", secret_file=path, timeout=1_500), env)
    assert (made.address, made.secret, made.timeout_s) == (Address(path="/a"), SECRET, 1.5)
    assert target(Namespace(), {"TICKETING_ADMIN_SECRET_FILE": str(path)}).secret == SECRET


@pytest.mark.parametrize("name", ["\ufeffTICKETING_ADMIN_{}", "export TICKETING_ADMIN_{}"])
def test_a_name_is_recognised_as_an_env_file_leaves_it(name: str) -> None:
    made = target(Namespace(), {name.format("ADDRESS"): "[::1]:7", name.format("SECRET"): SECRET})
    assert (made.address, made.secret) == (Address("::1", 7), SECRET)


@pytest.mark.parametrize(
    ("name", "text", "cause"),
    [
        ("ADDRESS", '"127.0.0.1:7"', "without the quotes"),
        ("SECRET_FILE", "'/absent'", "without the quotes"),
        ("SECRET_FILE", "~/absent", "nothing expanded ~"),
    ],
)
def test_what_an_env_file_passed_on_is_named(name: str, text: str, cause: str) -> None:
    assert cause in refusal({f"TICKETING_ADMIN_{name}": text})


def test_a_secret_is_never_shown() -> None:
    made = target(Namespace(), {"TICKETING_ADMIN_SECRET": SECRET})
    assert SECRET not in repr(made)
    bad = "with a space, and long enough"
    assert bad not in refusal({"TICKETING_ADMIN_SECRET": bad})


def test_a_secret_leaves_this_machine_with_tls_only() -> None:
    env = {"TICKETING_ADMIN_SECRET": SECRET}
    assert refusal(env, address="locks.example.com:5229") == (
        "without TLS, others could read the secret on its way to locks.example.com:5229; try:"
        " --tls-ca FILE, with the authority that signed the server's certificate"
    )
    assert target(Namespace(address="locks.example.com:5229", tls=True), env).is_tls
    assert target(Namespace(address="locks.example.com:5229", tls_ca=Path("ca")), env).is_tls


def test_an_invalid_option_is_named_in_the_error(tmp_path: Path) -> None:
    assert refusal({}, address="localhost") == (
        "--address must be host:port, [v6]:port or unix:/path (got 'localhost': it needs a host"
        " and a port)"
    )
    text = refusal({"TICKETING_ADMIN_ADDRESS": "x"})
    assert text.startswith("TICKETING_ADMIN_ADDRESS must be ")
    assert "(got 'x': " in text
    assert refusal({}, tls_cert=Path("c")) == "--tls-cert and --tls-key must be used together"
    missing = tmp_path / "missing"
    assert refusal({}, secret_file=missing) == (
        f"--secret-file: {str(missing)!a} can't be read: No such file or directory; it must be a"
        " copy of the server's --admin-secret-file"
    )
    assert refusal({"TICKETING_ADMIN_SECRET": "short"}) == (
        "TICKETING_ADMIN_SECRET: the secret 'default' must have 16 to 1,024 printable ASCII"
        " characters without spaces"
    )
