"""Tests what a client says if TICKETING_URL is unset, or if it ignores TICKETING_KEY_PREFIX."""

import pytest
import ticketing
import ticketing.sync
from programs import run_program
from rig import Rig
from ticketing._host.hidden import Hidden
from ticketing._options import Options
from ticketing._wire import constants_gen as c

UNSET = "; TICKETING_URL is unset, so the client tried the default address"
DEFAULT_URL = "ticketing://127.0.0.1:5225"
NOWHERE = "ticketing+unix:///no/such/socket"


def rig_for(url: str | None = None) -> Rig:
    """Return a core with the settings that `connect(url)` would give it. It has no sockets."""
    return Rig(**Options(url=Hidden(url)).core_settings()._asdict())


@pytest.mark.parametrize("value", [None, " "])
def test_a_failed_first_connection_to_the_default_address_names_the_variable(
    monkeypatch: pytest.MonkeyPatch, value: str | None
) -> None:
    """REQ-URL-UNSET"""
    if value is not None:
        monkeypatch.setenv("TICKETING_URL", value)
    unreachable, refusing = rig_for().open(), rig_for().open()
    unreachable.lose("refused")
    refusing.greet()
    refusing.error(c.ERROR_AUTH_FAILED)
    for rig, kind in ((unreachable, "connection"), (refusing, "auth")):
        assert rig.opened.kind == kind
        assert str(rig.opened.error).endswith(UNSET)


def test_a_lazy_client_names_the_variable_only_until_it_has_connected() -> None:
    """REQ-URL-UNSET"""

    def failed_ping() -> str:
        call = rig.ping()
        rig.lose("refused")
        rig.at(10)
        return str(call.waiter.error)

    rig = rig_for()
    assert UNSET in failed_ping()
    rig.lose("refused")
    rig.ready()
    assert "TICKETING_URL" not in failed_ping()


def test_the_default_address_is_not_blamed_if_it_was_given(monkeypatch: pytest.MonkeyPatch) -> None:
    """REQ-URL-UNSET"""
    by_option = rig_for(DEFAULT_URL)
    monkeypatch.setenv("TICKETING_URL", DEFAULT_URL)
    for rig in (by_option, rig_for()):
        rig.open().lose("refused")
        assert "TICKETING_URL" not in str(rig.opened.error)


@pytest.mark.parametrize("api", [ticketing, ticketing.sync])
@pytest.mark.parametrize(
    ("value", "prefix", "count"),
    [("a/", "", 0), ("a/", "b/", 1), ("a/ ", "a/", 1), ("é/", "é/".encode(), 0), ("", "a/", 0)],
)
def test_a_new_client_warns_if_the_prefix_variable_differs(
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    api,
    value: str,
    prefix: str | bytes,
    count: int,
) -> None:
    """REQ-URL-PREFIXVARIABLE"""
    monkeypatch.setenv("TICKETING_KEY_PREFIX", value)
    api.connect(NOWHERE, key_prefix=prefix, lazy=True)
    assert len(caplog.messages) == count


def test_the_warning_is_visible_without_any_logging_setup(monkeypatch: pytest.MonkeyPatch) -> None:
    """REQ-URL-PREFIXVARIABLE"""
    monkeypatch.setenv("TICKETING_KEY_PREFIX", "staging/")
    done = run_program(
        "import ticketing.sync; ticketing.sync.connect(key_prefix='a/', lazy=True)", NOWHERE
    )
    assert done.stderr == (
        "TICKETING_KEY_PREFIX is 'staging/', but this client's key prefix is 'a/'; the client"
        " doesn't read that variable, so pass its value as key_prefix\n"
    )
