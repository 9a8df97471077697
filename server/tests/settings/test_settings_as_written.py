"""Tests settings in the forms in which env files deliver them, and the advice for wrong ones."""

import subprocess
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.admin.cli.command import main as admin
from ticketing_server.admin.cli.parsing import SLOT
from ticketing_server.settings.load import gather
from ticketing_server.settings.table import SETTINGS

from tests.settings.loading import GOOD_SECRET, corrected, refusal_of, settings_of


def run_advice(message: str) -> None:
    subprocess.run(["sh", "-ec", message.rpartition("try: ")[2]], check=True, timeout=WAIT_S)


@pytest.mark.parametrize("form", ["{}\r", " {} ", "{}\n", "\t{}\xa0"])
def test_white_space_around_a_value_means_nothing(form: str) -> None:
    clean = {setting.env: setting.example for setting in SETTINGS}
    clean |= {name: f"./{text}" for name, text in clean.items() if name.endswith("_FILE")}
    padded = {name: form.format(text) for name, text in clean.items()}
    assert gather({}, padded).values == gather({}, clean).values
    assert gather({}, {name: form.format("") for name in clean}).values == {}
    assert settings_of(engine=form.format("python")).engine == "python"
    assert SLOT(form.format("1")) == 1


@pytest.mark.parametrize("name", ["\ufeffTICKETING_{}", "TICKETING_{} ", "export TICKETING_{}"])
def test_a_name_is_recognised_as_an_env_file_leaves_it(name: str, tmp_path: Path) -> None:
    env = {name.format("DATA_DIR"): str(tmp_path), name.format("SECRET"): GOOD_SECRET}
    settings = settings_of(env)
    assert (settings.mode, len(settings.secrets)) == ("durable", 1)


@pytest.mark.parametrize("text", ['"data"', "'data'\r", "data # for the log", '"data" #x'])
def test_quotes_and_comments_from_an_env_file_are_refused(text: str) -> None:
    message = refusal_of({"TICKETING_DATA_DIR": text})
    assert "quotes or a comment" in message
    assert corrected(message) == ({"TICKETING_DATA_DIR": "data"}, {})


def test_one_suggestion_mends_all_quoted_values() -> None:
    message = refusal_of({"TICKETING_MAX_LEASE": '"1h"', "TICKETING_LOOP": '"auto"'})
    assert corrected(message) == ({"TICKETING_MAX_LEASE": "1h", "TICKETING_LOOP": "auto"}, {})


def test_a_value_that_swallowed_the_next_line_is_refused_and_not_shown() -> None:
    message = refusal_of({"TICKETING_DATA_DIR": f"data\rTICKETING_SECRET={GOOD_SECRET}\r"})
    assert message.startswith("TICKETING_DATA_DIR contains more lines of an env file")
    assert GOOD_SECRET not in message


@pytest.mark.parametrize("secret", [f"{GOOD_SECRET} ", f'"{GOOD_SECRET}"'])
def test_a_secret_is_never_trimmed(secret: str) -> None:
    settings = settings_of({"TICKETING_SECRET": secret})
    assert settings.secrets[0].value == secret.encode()
    (warning,) = settings.warnings
    assert warning.startswith("TICKETING_SECRET has white space, quotes or a comment")
    assert GOOD_SECRET not in warning


def test_a_secret_from_a_crlf_file_is_refused_with_that_cause() -> None:
    message = refusal_of({"TICKETING_SECRET": f"{GOOD_SECRET}\r"})
    assert "CRLF" in message
    assert GOOD_SECRET not in message


@pytest.mark.parametrize(
    ("old", "given", "has_twin"),
    [
        ("data\r", "data\r", False),
        ("data\r", "data\r", True),
        ("data/\r", "data/\r", True),
        ("data\n", "data\n", False),
        ("data\r", "data", False),
        ('"data"', "data", False),
    ],
)
def test_a_directory_with_the_untrimmed_name_must_be_moved(
    old: str, given: str, has_twin: bool, tmp_path: Path
) -> None:
    folder = tmp_path / "it's here"
    (folder / old).mkdir(parents=True)
    (folder / old / "tickets").touch()
    if has_twin:
        (folder / "data").mkdir(exist_ok=True)
    env = {"TICKETING_DATA_DIR": f"{folder}/{given}"}
    message = refusal_of(env)
    assert "may hold live tickets" in message
    assert "\r" not in message
    run_advice(message)
    assert settings_of(env).data_dir == folder / "data"
    assert (folder / "data" / "tickets").exists()


def test_the_admin_command_sees_that_directory_too(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "data ").mkdir()
    assert admin(["recover", "--data-dir", f"{tmp_path}/data "]) == 2
    run_advice(capsys.readouterr().err)
    assert [path.name for path in tmp_path.iterdir()] == ["data"]


@pytest.mark.parametrize(
    ("name", "text", "meant"),
    [
        ("restart-grace", "5400", "5400s"),
        ("restart-grace", "1h30", "1h30m"),
        ("restart-grace", "1,5h", "1.5h"),
        ("restart-grace", "1H30M", "1h30m"),
        ("restart-grace", "2w", "14d"),
        ("max-waiters", "20,000", "20000"),
        ("log-level", "DEBUG", "debug"),
        ("listen", "127.0.0.2", "127.0.0.2:5225"),
        ("http-listen", "8080", "127.0.0.1:8080"),
    ],
)
def test_a_suggestion_keeps_the_value(name: str, text: str, meant: str) -> None:
    assert corrected(refusal_of(**{name: text})) == ({}, {name: [meant]})


@pytest.mark.parametrize("text", ["1M", "60d", "1,000s", "1:30", "an hour"])
def test_no_other_duration_is_suggested(text: str) -> None:
    assert "--restart-grace" not in refusal_of(restart_grace=text).partition("\n")[2]


def test_the_admin_command_suggests_the_same(capsys: pytest.CaptureFixture[str]) -> None:
    assert admin(["recover", "--data-dir", "d", "--restart-grace", "1h30"]) == 2
    assert "did you mean 1h30m?" in capsys.readouterr().err


def test_a_data_directory_is_not_replaced_by_another(tmp_path: Path) -> None:
    path = str(tmp_path / "new" / "locks")
    message = refusal_of(data_dir=path)
    assert f"try: mkdir -p {tmp_path / 'new'} && " in message
    assert corrected(message) == ({}, {"data-dir": [path]})


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A new home directory. The working directory is its parent."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "home").mkdir()
    return tmp_path / "home"


@pytest.mark.parametrize("text", ["~/tk", "$HOME/tk", "${HOME}/tk", "~", "$HOME"])
def test_a_data_directory_that_nothing_expanded_is_refused(text: str, home: Path) -> None:
    real = str(home / text.partition("/")[2])
    message = refusal_of({"TICKETING_DATA_DIR": text})
    assert f"TICKETING_DATA_DIR: nothing expanded {text.partition('/')[0]} in" in message
    assert "mkdir" not in message
    assert corrected(message) == ({"TICKETING_DATA_DIR": real}, {})


@pytest.mark.usefixtures("home")
def test_no_advice_creates_a_directory_that_looks_like_the_home_directory() -> None:
    assert "mkdir" not in refusal_of(data_dir="data/$NOT_SET/tk")
    assert f"mkdir -p '{Path.cwd()}/~' " in refusal_of(data_dir="./~/tk")


@pytest.mark.parametrize("name", ["~", "$HOME"])
@pytest.mark.usefixtures("home")
def test_a_directory_with_such_a_name_still_opens(name: str) -> None:
    Path(name).mkdir()
    for text in (name, f"{name}/tk", "new-$NAME"):
        assert settings_of(data_dir=text).data_dir == Path(text)


@pytest.mark.parametrize(
    "words",
    [
        "restore --snapshot=backup --data-dir=~/tk",
        "restore --snapshot=~/tk --data-dir=data",
        "grow --data-dir=$HOME/tk",
        "snapshot ~/tk",
        "status --secret-file=~/tk",
        "status --tls-ca=~/tk",
        "status --address=unix:~/tk",
    ],
)
def test_the_admin_command_gives_the_real_path_too(
    words: str, home: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert admin(words.split()) == 2
    message = capsys.readouterr().err
    assert "nothing expanded" in message
    assert f"{home}/tk" in message


def test_no_advice_overwrites_a_secret_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("ticketing.secret").write_text(f"{GOOD_SECRET} \n")
    assert ">" not in refusal_of(secret_file="ticketing.secret")
    assert ">" not in refusal_of(listen="0.0.0.0:1")
