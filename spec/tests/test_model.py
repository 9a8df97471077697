"""Tests loading a spec file into the model, including the error for a missing file."""

from pathlib import Path

import pytest
from ticketing_spec import CoreRule, SpecError, load_spec, load_version
from ticketing_spec.__main__ import main
from ticketing_spec.model import SPEC_DIR

SPEC = load_spec()


def test_sizes_follow_from_the_fields() -> None:
    want = {
        ("client", "hello"): (62, 125),
        ("client", "acquire"): (17, 144),
        ("client", "acquire_set"): (21, 2081),
        ("client", "release"): (17, 144),
        ("client", "extend"): (21, 148),
        ("client", "cancel"): (17, 144),
        ("client", "acquire_limited"): (19, 146),
        ("client", "inspect"): (9, 136),
        ("server", "holders"): (20, 1284),
        ("server", "welcome"): (67, 327),
        ("server", "granted"): (20, 20),
        ("server", "leader"): (0, 260),
        ("server", "error"): (9, 137),
    }
    for (direction, name), size in want.items():
        assert SPEC.frame(direction, name).body_bytes == size
    assert SPEC.preamble("greeting").fixed_bytes == 26
    assert load_spec("version3").preamble("greeting").fixed_bytes == 28
    tails = [f.tail for f in SPEC.frames_of("client") if f.tail and f.tail.type == "keys"]
    assert len(tails) == 1


def test_version_4_lacks_what_came_later() -> None:
    older = load_version(4)
    added = {f.name for f in SPEC.frames} - {f.name for f in older.frames}
    assert added == {"acquire_limited", "inspect", "holders"}
    assert (older.version, older.errors[-1].code) == (4, 11)
    with pytest.raises(SpecError, match="the spec has no version 6; expected 4 to 5"):
        load_version(6)


def test_looking_up_an_unknown_name_is_an_error() -> None:
    with pytest.raises(SpecError, match="no spec is named 'v9'; choose from: ticketing, version3"):
        load_spec("v9")
    with pytest.raises(KeyError, match="no client frame is named 'grab'; choose from: hello, "):
        SPEC.frame("client", "grab")
    with pytest.raises(KeyError, match="no preamble is named 'bye'"):
        SPEC.preamble("bye")
    with pytest.raises(KeyError, match="has no constant named 'x'"):
        SPEC.constant("x")
    with pytest.raises(KeyError, match="has no context named 'x'"):
        SPEC.context("x")


def test_the_spec_has_its_requirements_state_machines_and_error_codes() -> None:
    assert len({r.area for r in SPEC.requirements}) > 30
    assert {m.name for m in SPEC.machines} >= {"server_connection", "waiter", "ticket"}
    assert [e.code for e in SPEC.errors] == list(range(1, 13))
    assert SPEC.enum("error").name_of(7) == "taken_over"
    assert SPEC.enum("role").name_of(9) is None


def test_the_check_command_accepts_the_spec_and_refuses_a_broken_file(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    assert main(["check"]) == 0
    assert capsys.readouterr().out == "ticketing.toml, version3.toml: sound\n"
    broken = tmp_path / "broken.toml"
    broken.write_text("[protocol]\n")
    assert main(["check", str(broken)]) == 1
    assert "broken.toml: the file: lacks limit, context" in capsys.readouterr().err


def test_core_marks_and_variables_stay_out_of_the_digest(tmp_path):
    def changed(old, new):
        text = (SPEC_DIR / "ticketing.toml").read_text("utf-8")
        (tmp_path / "ticketing.toml").write_text(text.replace(old, new), "utf-8")
        return load_spec(directory=tmp_path)

    mark = '{ id = "REQ-TLS-PEM", only_with = "tls", by_reading = true },'
    marked = changed("\ncore = [\n", f"\ncore = [\n{mark}\n")
    assert marked.core == (CoreRule("REQ-TLS-PEM", "tls", by_reading=True), *SPEC.core)
    assert marked.digest == SPEC.digest
    added = changed("\nvariable = [\n", '\nvariable = [\n"TICKETING_NEW",\n')
    assert (added.variables, added.digest) == (("TICKETING_NEW", *SPEC.variables), SPEC.digest)
    assert changed("is never reused", "is reused").digest != SPEC.digest
    assert changed("the lease is 0", "the lease is 1").digest != SPEC.digest
