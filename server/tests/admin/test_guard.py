"""Tests the authorisation of admin calls."""

from ticketing_server.admin.guard import Guard, bearer
from ticketing_server.settings.secrets import Secret

METHOD = "/ticketing.admin.v1.Admin/Status"
OPS, NIGHT = Secret("ops", b"a-secret-of-the-operators"), Secret("night", b"a-secret-of-the-night")


def metadata(secret: Secret) -> list[tuple[str, str]]:
    return [("user-agent", "test"), bearer(secret.value.decode())]


def test_without_secrets_whoever_connects_may_call() -> None:
    assert Guard(()).refusal(METHOD, []) == ""
    assert Guard(()).caller(metadata(OPS), {}) == ""


def test_each_of_the_secrets_is_good_and_named() -> None:
    guard = Guard((OPS, NIGHT))
    for secret in (OPS, NIGHT):
        assert guard.refusal(METHOD, metadata(secret)) == ""
        assert guard.caller(metadata(secret), {}) == secret.name


def test_a_call_without_or_with_another_secret_is_told_what_to_do() -> None:
    guard = Guard((OPS,))
    assert guard.refusal(METHOD, []) == (
        "this server requires a secret for administration; try: --secret-file FILE,"
        " TICKETING_ADMIN_SECRET_FILE or TICKETING_ADMIN_SECRET"
    )
    assert guard.refusal(METHOD, [("authorization", "Basic b3Bz")]) == guard.refusal(METHOD, [])
    assert guard.refusal(METHOD, metadata(NIGHT)) == (
        "wrong secret; compare it with the server's --admin-secret-file"
    )
    assert guard.refusal(METHOD, [bearer("")]) == guard.refusal(METHOD, metadata(NIGHT))


def test_only_the_health_check_needs_no_secret() -> None:
    guard = Guard((OPS,))
    assert guard.refusal("/grpc.health.v1.Health/Check", []) == ""
    assert guard.refusal("/grpc.health.v1.Health/Watch", []) != ""
    assert guard.refusal("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", []) != ""


def test_rotation_takes_effect_at_once() -> None:
    guard = Guard((OPS,))
    guard.replace((NIGHT,))
    assert guard.refusal(METHOD, metadata(OPS)) != ""
    assert guard.refusal(METHOD, metadata(NIGHT)) == ""


def test_a_caller_without_a_secret_is_named_by_its_certificate() -> None:
    identity = {"x509_common_name": [b"alice"]}
    assert Guard(()).caller([], identity) == "alice"
    assert Guard((OPS,)).caller(metadata(OPS), identity) == "ops"
