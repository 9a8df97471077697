"""Tests that the spec's decoder reads every byte that the released servers stored."""

import json
import tarfile
from functools import lru_cache
from pathlib import Path
from posixpath import basename, dirname
from zlib import crc32

import pytest
from ticketing_server.driver.disk.real_directory import RealDirectory
from ticketing_server.storage.identity import read_identity
from ticketing_server.storage.replaced import read_replaced
from ticketing_server.storage.wal import read_log
from ticketing_spec import codec as client_codec
from ticketing_spec import load_spec
from ticketing_spec.formats import codec, log
from ticketing_spec.formats.codec import Values

from tests.formats import format_values as values
from tests.formats.format_values import FORMATS
from tools.release.fixtures import FIXTURES, WITHOUT_SHARING, WITHOUT_SUCCESSION, WRITERS

WITH_SUCCESSION = [commit for commit in WRITERS if commit not in WITHOUT_SUCCESSION]
TABLE_VERSIONS = dict.fromkeys(WRITERS, 2) | {WITHOUT_SHARING: 1}
CLUSTER = ("./0", "./1", "./2")
DIRECTORIES = [
    *((commit, "durable", ".") for commit in TABLE_VERSIONS),
    *((commit, "cluster", folder) for commit in TABLE_VERSIONS for folder in CLUSTER),
    *((commit, "paused", folder) for commit in WITH_SUCCESSION for folder in CLUSTER),
    *((commit, "recovered", "./0") for commit in WITH_SUCCESSION),
]
SPEC = load_spec()


def decode_losslessly(layout: str, data: bytes) -> Values:
    fields = codec.decode(FORMATS, layout, data)
    assert codec.encode(FORMATS, layout, fields) == data
    return fields


def expected(commit: str, name: str) -> Values:
    found: Values = json.loads((FIXTURES / commit / "expected.json").read_text())[name]
    return found


@pytest.mark.parametrize("commit", TABLE_VERSIONS)
def test_a_backup_has_what_the_release_listed(commit: str) -> None:
    backup = decode_losslessly("snapshot", (FIXTURES / commit / "backup").read_bytes())
    image, listed = backup["body"]["replica"]["image"], expected(commit, "backup")
    assert image["table_version"] == TABLE_VERSIONS[commit]
    assert image["table"]["last_token"] == listed["last_token"]
    for kind, number in (("tickets", "token"), ("waiters", "joined")):
        assert {
            it[number]: (str(it["client_id"]), it["keys"], it.get("limit", 1))
            for it in image["table"][kind]
        } == {
            int(it[number]): (it["client_id"], [*map(key_of, it["keys"])], limit_of(it))
            for it in listed[kind]
        }


def key_of(shown: str) -> bytes:
    return shown.encode().decode("unicode_escape").encode("latin-1")


def limit_of(row: Values) -> int:
    return SPEC.constant("holder_limit_shared") if row.get("shared") else row.get("limit") or 1


@lru_cache(maxsize=1)
def unpacked(commit: str, name: str) -> dict[str, bytes]:
    with tarfile.open(FIXTURES / commit / f"{name}.tar.gz") as archive:
        return {it.name: file.read() for it in archive if (file := archive.extractfile(it))}


def files_in(commit: str, name: str, folder: str) -> dict[str, bytes]:
    files = unpacked(commit, name)
    return {basename(path): files[path] for path in files if dirname(path) == folder}


@pytest.mark.parametrize(("commit", "name", "folder"), DIRECTORIES)
def test_a_directory_is_read_whole(commit: str, name: str, folder: str, tmp_path: Path) -> None:
    files = files_in(commit, name, folder)
    for file, data in files.items():
        (tmp_path / file).write_bytes(data)

    identity = decode_losslessly("identity", files.pop("identity"))
    segment = log.decode_segment(FORMATS, files.pop("wal-000000000001"))
    assert segment["log_id"] == identity["log_id"]
    assert segment["groups"][0]["chain"] == identity["log_id"] & 0xFFFFFFFF
    records = [record for group in segment["groups"] for record in group["records"]]
    *_, mark = (it["body"] for it in records if it["type"] in ("mark", "install"))
    data = files.pop(f"snapshot-{mark['index']:020d}-{mark['file_crc']:08x}")
    assert (len(data), crc32(data)) == (mark["file_bytes"], mark["file_crc"])
    assert decode_losslessly("snapshot", data)["header"].items() <= mark.items()
    assert mark["cluster_id"] == identity["cluster_id"]
    succession = None
    if name == "recovered":
        stored = decode_losslessly("replaced", files.pop("replaced"))["succession"]
        old = decode_losslessly("identity", files_in(commit, "cluster", folder)["identity"])
        assert stored["cluster_id"] == identity["cluster_id"]
        assert [*stored["ousted"], *stored["pending"]] == [old["cluster_id"]]
        succession = values.succession(stored)
    assert files in ({}, {"lock": b""})

    listed = expected(commit, name)
    keys = {key_of(key) for it in listed["tickets"] + listed["waiters"] for key in it["keys"]}
    if name == "recovered":
        # A recovery moves the earlier requests into the snapshot.
        keys &= {b"after the recovery"}
    assert keys & {b"only in the log", b"after the recovery", b"during the pause"}
    assert keys <= requested_keys(records)

    directory = RealDirectory(tmp_path)
    try:
        assert read_identity(directory) == values.identity(identity)
        assert read_replaced(directory) == succession
        assert read_log(directory, identity["log_id"]).replay == values.replay([segment])
    finally:
        directory.close()


def requested_keys(records: list[Values]) -> set[bytes]:
    """Decode every client frame in a log, and return the keys that the frames name."""
    keys: set[bytes] = set()
    for record in records:
        for run in record["body"].get("payload", {}).get("runs", ()):
            frames, rest = client_codec.split(SPEC, "client", run["body"].get("data", b""))
            assert not rest
            for frame in frames:
                fields: Values = client_codec.decode(SPEC, "client", frame)[1]
                keys.update(fields.get("keys", [fields.get("key", b"")]))
    return keys
