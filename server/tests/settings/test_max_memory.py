"""Tests `--max-memory`: its syntax, the limits that it derives, and the warnings at start."""

import subprocess
from pathlib import Path

import pytest
from ticketing_conformance.polling import WAIT_S
from ticketing_server.protocol.limits import Limits
from ticketing_server.settings import memory, memory_caps
from ticketing_server.settings.load import SettingsError, gather, load
from ticketing_server.settings.memory_caps import Cap
from ticketing_server.settings.table import Settings
from ticketing_server.settings.values import GIB, MIB, parse_size
from ticketing_server.testing import ServerProcess


def settings_of(**flags: str) -> Settings:
    flags = {"data_dir": "off", "restart_grace": "0"} | flags
    return load(gather({name.replace("_", "-"): [text] for name, text in flags.items()}, {}))


def worst_case(settings: Settings) -> int:
    assert settings.memory is not None
    costs = memory.costs_of(settings, counts_address_space=False)
    limits = {field: getattr(settings.limits, field) for field in memory.DERIVED.values()}
    plan = settings.memory
    return costs.base + costs.of(limits) + plan.buffered_bytes + 3 * plan.log_bytes


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("1GiB", GIB),
        ("1Gi", GIB),
        ("1.5 gib", 1536 * MIB),
        ("512M", 512_000_000),
        ("1g", 10**9),
        ("1 GB", 10**9),
        ("1073741824", GIB),
        ("2048b", 2048),
        ("0.0015k", 1),
    ],
)
def test_sizes_are_read_as_people_write_them(text: str, size: int) -> None:
    assert parse_size(text) == size


@pytest.mark.parametrize("text", ["GiB", "1i", "-1G", "1e9", "1 gig", "50%", "1\u212a", "\u0661G"])
def test_anything_else_is_refused(text: str) -> None:
    with pytest.raises(SettingsError, match="--max-memory must be a size such as 512MiB or 1GiB"):
        settings_of(max_memory=text)


def test_too_small_a_size_is_refused(tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match=r"at least 128MiB \(got '512', which is 512 bytes\)"):
        settings_of(max_memory="512")
    with pytest.raises(SettingsError, match=r"256MiB with a data directory .* which is 244MiB"):
        settings_of(max_memory="256M", data_dir=str(tmp_path))


@pytest.mark.parametrize("size", ["256MiB", "1GiB", "8GiB"])
@pytest.mark.parametrize("engine", ["auto", "python"])
@pytest.mark.parametrize("flags", [{}, {"data_dir": "d"}, {"tls_cert": "c", "tls_key": "k"}])
def test_the_derived_limits_fit_and_use_most_of_the_memory(
    size: str, engine: str, flags: dict[str, str]
) -> None:
    settings = settings_of(max_memory=size, engine=engine, **flags)
    assert 0.85 * parse_size(size) < worst_case(settings) <= parse_size(size)


def test_no_limit_rises_above_its_default() -> None:
    assert settings_of(max_memory="1TiB").limits == Limits()


def test_a_limit_that_is_set_stays_and_leaves_less_for_the_others() -> None:
    derived = settings_of(max_memory="1GiB").limits
    settings = settings_of(max_memory="1GiB", max_connections="30000")
    assert (settings.limits.connections, settings.warnings) == (30_000, ())
    assert settings.limits.waiters < derived.waiters
    assert worst_case(settings) <= GIB


def test_a_limit_that_does_not_fit_stays_with_a_warning() -> None:
    settings = settings_of(max_memory="1GiB", max_waiters="900000", max_connections="5")
    assert settings.limits.waiters == 900_000
    assert settings.limits.held_keys == settings_of(max_memory="1GiB").limits.held_keys
    assert settings.warnings == (
        "--max-waiters 900000 could need more memory than --max-memory 1GiB allows; lower it, or"
        " raise --max-memory",
    )


@pytest.mark.parametrize(
    ("groups", "files", "sizes"),
    [
        ("0::/", {"memory.max": "1024"}, [1024]),
        ("0::/a/b", {"a/memory.max": "2048", "a/b/memory.max": "max"}, [2048]),
        ("4:memory:/docker/1\n3:cpu:/", {"memory/memory.limit_in_bytes": "4096"}, [4096]),
        ("4:memory:/", {"memory/memory.limit_in_bytes": "9223372036854771712"}, []),
        ("4:memory:/ecs/1", {"memory/memory.stat": "rss 1\nhierarchical_memory_limit 512"}, [512]),
        ("4:memory:/", {"memory/memory.stat": "hierarchical_memsw_limit 512"}, []),
        ("", {}, []),
    ],
)
def test_the_container_limit_is_found(
    groups: str, files: dict[str, str], sizes: list[int], tmp_path: Path
) -> None:
    written = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in (written | {"proc/self/cgroup": groups}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text + "\n")
    assert [cap.size for cap in memory_caps.of_container(tmp_path)] == sizes


def test_the_server_warns_only_if_it_could_exceed_the_lowest_cap() -> None:
    caps = [Cap(2 * GIB, "ulimit -v", True), Cap(GIB, "the container")]
    advice = ", but the container allows only 1GiB; set --max-memory 1GiB"
    assert memory.cap_warning(settings_of(), caps).endswith("GiB" + advice)
    assert memory.cap_warning(settings_of(max_memory="2GiB"), caps).endswith("is 2GiB" + advice)
    assert memory.cap_warning(settings_of(max_memory="1GiB"), caps) == ""
    assert memory.cap_warning(settings_of(), []) == ""
    low = settings_of(max_connections="100", max_waiters="1000", max_held_keys="1000")
    assert memory.cap_warning(low, caps) == ""
    assert "allow at least 128MiB" in memory.cap_warning(low, [Cap(100 * MIB, "the container")])


def test_the_command_reports_the_cap_and_the_derived_limits() -> None:
    def output(*words: str) -> str:
        command = [*ServerProcess.command(), "--listen=127.0.0.1:0", *words]
        capped = ["sh", "-c", 'ulimit -v 1048576 && exec "$@"', "sh", *command]
        return subprocess.check_output(capped, stderr=subprocess.STDOUT, text=True, timeout=WAIT_S)

    assert "but ulimit -v allows only 1GiB; set --max-memory 1GiB" in output("--check")
    said, waiters = (
        output("--check", "--max-memory=1GiB"),
        settings_of(max_memory="1Gi").limits.waiters,
    )
    assert "allows only" not in said
    assert f"memory_limits max_memory={GIB} connections=10000 waiters={waiters} " in said
    rows = [line.split() for line in output("--print-settings", "--max-memory=1GiB").splitlines()]
    assert ["max-waiters", str(waiters), "max-memory"] in rows
