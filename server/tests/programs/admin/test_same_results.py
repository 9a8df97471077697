"""Tests that both tools write the same bytes, and print the same answers and refusals.

JSON is compared after parsing, and other output word by word, so the spacing may differ.
No offline command reads the clock. `ticketingd admin` goes first, and the reference then gets the
random numbers that it has drawn.
"""

import json
import os
import re
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from ticketing_conformance.polling import eventually
from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli.errors import DONE
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.protocol.formats_gen import REPLACED_MAX
from ticketing_server.raft.succession import Succession
from ticketing_server.storage.identity import read_identity
from ticketing_server.storage.replaced import write_replaced

from tests.programs.admin.scripted_port import STATUS, response, scripted
from tests.programs.admin.stored import BACKUP, FIXTURES, NODE_SECRET, files, state_of, unpack
from tests.programs.admin_tool import PYTHON_TOOL, RUST_TOOL, Tool, at
from tests.programs.marks import compares_tools
from tests.programs.servers import ADMIN, PYTHON, Server
from tools.release.fixtures import WRITERS

pytestmark = compares_tools
GUARDS = "--restart-grace 90s --tokens-above 8000000000000000000"
CASES = [
    *((f"{writer}/backup", "restore --slots 1") for writer in WRITERS),
    *((f"{writer}/durable", "grow --slots 5 --slot 3") for writer in WRITERS),
    *((f"{writer}/cluster/1", f"recover --yes {GUARDS}") for writer in WRITERS),
]
REFUSED = [
    ("0985f19c/cluster/0", "recover"),
    ("0985f19c/cluster/2", "grow"),
    ("0985f19c/durable", "recover --yes"),
    ("0985f19c/durable", f"recover {GUARDS}"),
]
MORE_CASES = [
    ("0985f19c/backup", f"restore --slots 5 --slot 4 {GUARDS}"),
    ("0985f19c/backup", "restore --restart-grace 0 --tokens-above 1"),
    ("0985f19c/durable", f"recover --yes {GUARDS}"),
    *REFUSED,
    *(
        (str(path.relative_to(FIXTURES)).removesuffix(".tar.gz") + "/0", f"recover --yes {grace}")
        for name in ("paused", "recovered", "stopped")
        for path in sorted(FIXTURES.glob(f"*/{name}.tar.gz"))
        for grace in ("", "--restart-grace 0")
    ),
]


def nameless_result(tool: Tool, *words: str) -> tuple[int, str, str]:
    """Run a tool, and leave out of its result what names the programs."""
    code, *texts = tool.captured(*words)
    names = r"ticketingd takes the same flags; |[^\s\"]*ticketing(-admin|d admin|-server|d)"
    out, err = (re.sub(names, "", text) for text in texts)
    return code, out, err


def comparable_result(tool: Tool, *words: str) -> tuple[int, object, list[str]]:
    code, out, err = nameless_result(tool, *words)
    if "--json" in words and out:
        assert re.fullmatch(r"[ -~\n]*", out), "JSON must be safe to print on a terminal"
        return code, json.loads(out), err.split()
    return code, [line.split() for line in out.splitlines()], err.split()


def run_both(path: Path, *words: str) -> int:
    """Run a command with each tool on the same directory, and return the exit code."""
    original = path.with_name("original")
    if path.exists():
        shutil.copytree(path, original)
    words = (*words, "--data-dir", str(path))
    result, written = comparable_result(RUST_TOOL, *words), files(path)
    with closing(RealDirectory(path, is_reader=True)) as directory:
        identity = read_identity(directory)
    shutil.rmtree(path)
    drawn = [] if identity is None else [identity.cluster_id]
    if original.exists():
        original.rename(path)
    else:
        drawn[:0] = [identity.node_id.to_bytes(8), identity.log_id.to_bytes(8)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "urandom", lambda _: drawn.pop(0))
        assert comparable_result(PYTHON_TOOL, *words) == result
    reference = files(path)
    assert sorted(reference) == sorted(written)
    assert [name for name in written if written[name] != reference[name]] == []
    return result[0]


def run_case(source: str, command: str, path: Path) -> int:
    if source.endswith("backup"):
        return run_both(path, *command.split(), "--snapshot", str(FIXTURES / source))
    return run_both(unpack(source, path), *command.split())


@pytest.mark.parametrize(
    ("source", "command"),
    [*CASES[:: len(WRITERS)], *(pytest.param(*it, marks=pytest.mark.slow) for it in MORE_CASES)],
)
def test_both_tools_write_the_same_bytes(source: str, command: str, tmp_path: Path) -> None:
    is_refused = (source, command) in REFUSED
    assert bool(run_case(source, command, tmp_path / "data")) == is_refused


@pytest.mark.slow
@pytest.mark.parametrize(("source", "command"), CASES)
def test_either_server_opens_what_the_tools_make_of_each_release(
    source: str, command: str, program: list[str], tmp_path: Path
) -> None:
    writer, name, *_ = source.split("/")
    expected = json.loads((FIXTURES / writer / "expected.json").read_text())[name]
    assert run_case(source, f"{command} --json", tmp_path / "data") == 0
    settings = state_of(tmp_path / "data").settings()
    for number, server_program in enumerate((program, PYTHON)):
        copy = str(shutil.copytree(tmp_path / "data", tmp_path / str(number)))
        if settings:
            settings["listen"] = re.split("[,/]", settings["cluster"])[
                2 * int(settings["slot"]) + 1
            ]
        env = NODE_SECRET if settings else {}
        with Server(server_program, "", env, data_dir=copy, **ADMIN, **settings) as server:
            words = ("tickets", "--all", *at(server))
            eventually(
                lambda words=words: PYTHON_TOOL.captured(*words)[0] == DONE, "the state is loaded"
            )
            tokens = [ticket["token"] for ticket in PYTHON_TOOL.from_json(*words)["tickets"]]
        assert tokens == [ticket["token"] for ticket in expected["tickets"]]


@pytest.mark.slow
def test_a_torn_log_and_a_full_list_of_predecessors_give_the_same_bytes(tmp_path: Path) -> None:
    path = unpack("0985f19c/cluster/0", tmp_path / "data")
    ids = [bytes([number]) * 16 for number in range(REPLACED_MAX)]
    with closing(RealDirectory(path)) as directory:
        write_replaced(
            directory, Succession(state_of(path).cluster_id, tuple(ids[:3]), tuple(ids[3:]))
        )
        segment = max(name for name in directory.list() if name.startswith("wal-"))
        end = len(directory.read(segment).rstrip(b"\0"))
        directory.write_at(segment, end - 3, b"cut")
    assert run_both(path, "recover", "--yes") == 0
    assert list(path.glob("torn-*"))
    assert state_of(path).predecessors & set(ids) == set(ids[1:])


def test_both_tools_set_the_same_files_aside(tmp_path: Path) -> None:
    path = unpack("0985f19c/stopped/2", tmp_path / "data")
    assert run_both(path, "set-aside") == 2
    assert run_both(path, "set-aside", "--yes", "--json") == 0
    assert run_both(path, "set-aside", "--yes") == 0


STATE = pb.AppliedState(mode=3, role=3, slot=0, term=2, index=9, leader='a "b":1')
NAMES = ["", "a  b ", "注文 e\u0301", "a\u200db", "می\u200cخواهم", "\u00a0\u00ad\x1b[0m\\x41", "😀"]
KEYS = [b"a,b", b" \xff\x00", "注文\u202e".encode()]
TIMES = [0, 999, 1_099, 59_999, 60_000, 3_600_000, 90_000_000]
ROWS = [
    {"name": name, "keys": KEYS[n % 3 :], "owner": 2**64 - 1 - n, "limit": (0, 1, 7, 65535)[n % 4]}
    for n, name in enumerate(NAMES)
]
ANSWERS = {
    "tickets --limit 7": pb.ListTicketsResponse(
        state=STATE,
        tickets=[pb.Ticket(token=ms, held_ms=ms, **it) for ms, it in zip(TIMES, ROWS, strict=True)],
        next_after=2**63,
    ),
    "waiters": pb.ListWaitersResponse(
        waiters=[pb.Waiter(state=n, left_ms=n or None, peer=NAMES[n], **ROWS[n]) for n in range(5)]
    ),
    "status": pb.StatusResponse(
        state=STATE,
        not_ready='no "leader" {ä}, [\x7f\x9b\u202e😀]',
        grants_paused=pb.Pause(reason="restore", why="it's\n", left_ms=5),
        node_id=7,
        cluster_id=b"c" * 16,
        shared_tickets=2,
        loop_lag_us=1_250,
        table_version=1,
        members=[
            pb.Member(kind=1, node_id=7, is_leader=True, lag_entries=0, address="a:1"),
            pb.Member(slot=1, kind=2, heard_ms_ago=0, table_version=1, blocks_upgrade=True),
            pb.Member(slot=2, kind=9, blocks_upgrade=True),
        ],
    ),
    "status --timeout 1m": pb.StatusResponse(),
    "force-release k 1": pb.ForceReleaseResponse(released=pb.Ticket(**ROWS[2])),
    "release-prefix 注": pb.ListTicketsResponse(tickets=[pb.Ticket(**ROWS[1])] * 22),
    "drain": pb.DrainResponse(state=STATE),
}


@pytest.mark.parametrize("command", ANSWERS)
def test_both_tools_show_an_answer_alike(command: str) -> None:
    answer = response(200, "proto", ANSWERS[command].SerializeToString())
    for more in ([], ["--json"]):
        with scripted(STATUS, answer, STATUS, answer) as (where, _):
            words = (*more, *command.split(), f"--address={where}")
            result = comparable_result(RUST_TOOL, *words)
            assert result == comparable_result(PYTHON_TOOL, *words)
        assert result[0] == 0


@pytest.mark.parametrize(
    "command",
    [
        "status extra --what",
        "status --sec x",
        "status --timeout 10",
        "status --timeout 1,5s",
        "status --timeout 0",
        "status --tls-key k",
        "status --address '127.0.0.1:1'",
        "status --address ::1:1",
        "status --address unix:relative",
        "status --secret-file 'absent'",
        "tickets --limit 1,000,001",
        "tickets --key=",
        "force-release",
        "force-release -- --key x",
        "release-prefix a --reason --yes",
        "transfer --to 5",
        "restore --data-dir d",
        f"restore --snapshot {BACKUP} --data-dir d --slots 1 --slot 1",
        "recover --data-dir d --address a:1",
        "recover --data-dir d --restart-grace 5M",
        "recover --data-dir d --tokens-above 1.000",
        "grow --data-dir ./d/ --slots 2",
        "grow --data-dir ./d/",
        "set-aside --yes",
    ],
)
def test_both_tools_refuse_alike(
    command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    result = comparable_result(RUST_TOOL, *command.split())
    assert result == comparable_result(PYTHON_TOOL, *command.split())
    assert result[0] in (2, 4)


def test_both_tools_have_the_same_commands_and_flags() -> None:
    def listed(tool: Tool, *words: str) -> set[str]:
        return set(
            re.findall(
                r"(?m)^ {2,4}(--[a-z-]+|[a-z-]+(?=  |$))", nameless_result(tool, *words, "-h")[1]
            )
        )

    commands = {name for name in listed(RUST_TOOL) if not name.startswith("-")}
    assert len(commands) == 12
    assert listed(PYTHON_TOOL) == listed(RUST_TOOL) | {"--version"}
    for name in commands:
        assert listed(RUST_TOOL, name) == listed(PYTHON_TOOL, name)
    assert comparable_result(RUST_TOOL, "--version") == comparable_result(PYTHON_TOOL, "--version")


@pytest.mark.parametrize(
    ("variables", "words", "cause"),
    [
        ({"\ufeffTICKETING_ADMIN_ADDRESS": '"127.0.0.1:7"'}, "", "without the quotes"),
        ({"export TICKETING_ADMIN_SECRET_FILE": "'/absent'\r"}, "", "without the quotes"),
        ({"TICKETING_ADMIN_SECRET_FILE": "~/absent"}, "", "nothing expanded ~"),
        ({"TICKETING_ADMIN_SECRET": "with a space, and long enough"}, "", "printable ASCII"),
        ({"TICKETING_ADMIN_SECRET": 20 * "s"}, "--address a.invalid:1", "without TLS, others"),
    ],
)
@pytest.mark.parametrize("chosen", [RUST_TOOL, PYTHON_TOOL], ids=lambda tool: tool.name)
def test_both_tools_check_their_variables(
    chosen: Tool,
    variables: dict[str, str],
    words: str,
    cause: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    code, _, said = nameless_result(chosen, "status", *words.split())
    assert (code, cause in said, "long enough" in said) == (2, True, False)


@pytest.mark.parametrize("stray", ["data\r", '"data"', "data # the log"])
def test_both_tools_find_a_directory_that_an_env_file_has_misnamed(
    stray: str, tmp_path: Path
) -> None:
    unpack("0985f19c/durable", tmp_path / stray)
    words = ("restore", "--snapshot", BACKUP, "--data-dir", str(tmp_path / "data"))
    ours, theirs = (nameless_result(tool, *words) for tool in (RUST_TOOL, PYTHON_TOOL))
    assert ours[0] == theirs[0] == 2
    assert ours[2].partition("try: ")[2] == theirs[2].partition("try: ")[2] != ""
