"""Tests that invalid admin settings are rejected, and that each error suggests a fix."""

from pathlib import Path

import pytest
from ticketing_server.settings import hints
from ticketing_server.settings import load as settings_load
from ticketing_server.settings.addresses import Address
from ticketing_server.settings.load import ADMIN_SECRET_ENV
from ticketing_server.settings.table import Settings

from tests.settings.loading import refusal_of, settings_of

SECRET = "a-secret-of-administration"


def given(flags: dict[str, str], env: dict[str, str] | None = None) -> Settings:
    return settings_of(env, **flags)


def refusal(flags: dict[str, str], env: dict[str, str] | None = None) -> str:
    return refusal_of(env, **flags)


def test_it_is_off_unless_asked_for() -> None:
    assert given({}).admin_listen == ()


def test_loopback_and_unix_sockets_need_nothing_more() -> None:
    settings = given({"admin-listen": "127.0.0.1:5229,unix:/tmp/admin.sock"})
    assert settings.admin_listen == (Address("127.0.0.1", 5229), Address(path="/tmp/admin.sock"))
    assert settings.admin_secrets == ()
    assert settings.admin_tls is None


def test_other_addresses_need_tls_and_a_secret_or_client_certificates() -> None:
    assert refusal({"admin-listen": "0.0.0.0:5229"}) == (
        "--admin-listen 0.0.0.0:5229: other machines may connect, so the server needs TLS"
        " (--admin-tls-cert, --admin-tls-key)\n"
        "--admin-listen 0.0.0.0:5229: other machines may connect, so the server needs a secret"
        " (--admin-secret-file) or client certificates (--admin-tls-client-ca), because anyone"
        " could end tickets\n"
        "  try: (umask 077; ticketing-server secret > admin.secret) && ticketing-server"
        " --admin-listen 0.0.0.0:5229 --admin-tls-cert admin.pem --admin-tls-key admin.key"
        " --admin-secret-file admin.secret"
    )
    exposed = {"admin-listen": "0.0.0.0:5229"}
    assert "TLS" in refusal(exposed, {ADMIN_SECRET_ENV: SECRET})
    tls = {"admin-tls-cert": "c.pem", "admin-tls-key": "c.key"}
    assert "so the server needs a secret" in refusal(exposed | tls)
    settings = given(exposed | tls | {"admin-tls-client-ca": "ca.pem"})
    assert settings.admin_tls is not None
    assert settings.admin_tls.client_ca == Path("ca.pem")
    assert given(exposed | tls, {ADMIN_SECRET_ENV: SECRET}).admin_secrets[0].value == (
        SECRET.encode()
    )


def test_a_certificate_needs_its_key() -> None:
    assert refusal({"admin-listen": "127.0.0.1:0", "admin-tls-cert": "c.pem"}) == (
        "TLS needs --admin-tls-cert and --admin-tls-key together; missing: --admin-tls-key\n"
        "  try: ticketing-server --admin-listen 127.0.0.1:0 --admin-tls-cert c.pem"
        " --admin-tls-key admin.key"
    )


@pytest.mark.parametrize("secret", ["short", "with a space in it, long", "ümläüt-ümläüt-ümläüt"])
def test_a_secret_has_to_fit_into_a_header(secret: str, tmp_path: Path) -> None:
    text = refusal({}, {ADMIN_SECRET_ENV: secret})
    assert text == (
        "TICKETING_ADMIN_SECRET: the secret 'default' must have 16 to 1,024 printable ASCII"
        " characters without spaces\n"
        '  try: TICKETING_ADMIN_SECRET="$(ticketing-server secret)" ticketing-server'
    )
    path = tmp_path / "admin.secret"
    path.write_bytes(b"ops:exact " + secret.encode())
    text = refusal({"admin-secret-file": str(path)})
    assert "the secret 'ops' must have 16 to 1,024 printable" in text
    assert secret not in text


def test_a_secret_is_given_once(tmp_path: Path) -> None:
    path = tmp_path / "admin.secret"
    path.write_text(f"ops {SECRET}\nnight another-{SECRET}\n")
    settings = given({"admin-secret-file": str(path)})
    assert [secret.name for secret in settings.admin_secrets] == ["ops", "night"]
    assert refusal({"admin-secret-file": str(path)}, {ADMIN_SECRET_ENV: SECRET}) == (
        "--admin-secret-file and TICKETING_ADMIN_SECRET are both set; use only one of them\n"
        f"  try: unset TICKETING_ADMIN_SECRET; ticketing-server --admin-secret-file {path}"
    )


def test_an_admin_setting_without_effect_gets_a_warning(tmp_path: Path) -> None:
    path = tmp_path / "admin.secret"
    path.write_text(SECRET)
    path.chmod(0o600)
    warning = "--admin-secret-file has no effect, because --admin-listen and --http-listen are off"
    assert warning in given({"admin-secret-file": str(path), "http-listen": "off"}).warnings
    # When HTTP is enabled, the console uses the admin secret, so the server must not warn that the
    # secret is unused.
    assert given({"admin-secret-file": str(path)}).warnings == ()


def test_without_grpc_it_says_what_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(settings_load, "find_spec", lambda name: None)
    assert refusal({"admin-listen": "127.0.0.1:0"}) == (
        "--admin-listen needs the gRPC packages, which are not installed\n"
        f"  try: {hints.install_extra('admin')}"
    )
