"""Writes the tests' fixtures, which record what a release stored and which names it had.

Run it with the code of the release, not with the current code:

    PYTHONPATH=RELEASE/server/src:RELEASE/clients/python/src python -m tools.release.fixtures COMMIT

That writes the folder `COMMIT`. Run the command again with the path of the release's `ticketingd`
after COMMIT, which writes the folder `COMMIT-ticketingd`. Never regenerate a folder to make a test
pass.
"""

import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing, redirect_stdout, suppress
from pathlib import Path
from typing import Any

import ticketing.sync
from ticketing_server.admin.cli.command import main as run_admin
from ticketing_server.testing import ClusterProcesses, ServerProcess, start_together

from tools.builds.environments import ROOT
from tools.builds.released import RECORDED
from tools.release import names as released_names
from tools.testing.small_disks import MIB, small_disk

FIXTURES = ROOT / "server/tests/released/fixtures"
TOKENS_ABOVE = f"--tokens-above={9 * 10**18}"
"""For restoring or recovering a fixture, whose tokens may be ahead of this machine's clock."""
SETTINGS = {"admin_listen": "127.0.0.1:0", "reattach_grace": "1d", "engine": "python"}
LEASE_S = 12 * 3_600
WITHOUT_SHARING = "cab426a"
"""The release that has neither shared tickets nor restricted secrets."""
WITHOUT_SUCCESSION = (WITHOUT_SHARING, "e7edcf54")
"""The releases that neither record a recovery in `replaced` nor found a cluster with a pause."""
WITHOUT_STOP_FILES = (*WITHOUT_SUCCESSION, "31feb5d3")
WITHOUT_SET_ASIDE = (*WITHOUT_STOP_FILES, "0985f19c", "0985f19c-ticketingd")
STOP_FILES = ("stopped-copied", "stopped-replaced", "stopped-gave-way")
"""The file that each slot's directory has in `stopped.tar.gz`."""
BY_TICKETINGD = (
    "0985f19c-ticketingd",
    "e37a5199-ticketingd",
    "40144d1b-ticketingd",
    "62287ab7-ticketingd",
    "6e442c07-ticketingd",
    "ff24fa34-ticketingd",
    "967af443-ticketingd",
    "3756dbac-ticketingd",
    "7df7aa2f-ticketingd",
    "42f27b1f-ticketingd",
)
"""The folders that a release's `ticketingd` wrote."""
WRITERS = (*RECORDED, *BY_TICKETINGD)
"""All folders of fixtures. The tests treat each like a commit."""
WITHOUT_CONFLICT = (*WITHOUT_STOP_FILES, "0985f19c", "e37a5199", "40144d1b", "62287ab7", "6e442c07")
"""The releases that never write `stopped-conflict`."""
WITHOUT_SMALL_SEGMENTS = (*WITHOUT_CONFLICT, "ff24fa34")
"""The releases whose log segments have at least 4 MiB."""
REPAIRED_MIB = (2, 1)
"""The sizes of the last log segments in `repaired.tar.gz`, oldest first."""
PAUSE_S = 6 * 3_600
ADMIN_SECRET = "the-secret-of-the-administrators"
SECRETS = {"all": "the-secret-that-may-use-all-keys", "billing": "the-secret-for-billing-keys-only"}


def access_settings(commit: str, folder: Path) -> dict[str, str]:
    """Write the secret file and the access file of a release's servers, if it supports them."""
    if commit == WITHOUT_SHARING:
        return {}
    secrets, access = folder / "secrets", folder / "access"
    secrets.write_text("".join(f"{name} {secret}\n" for name, secret in SECRETS.items()))
    secrets.chmod(0o600)
    access.write_text("all *\nbilling billing/\n")
    (admins := folder / "admin-secret").touch(0o600)
    admins.write_text(ADMIN_SECRET)
    files = {"secret_file": secrets, "access_file": access, "admin_secret_file": admins}
    return {name: str(path) for name, path in files.items()}


def secret_of(commit: str) -> str:
    """Return the secret that may use all keys."""
    return "" if commit == WITHOUT_SHARING else SECRETS["all"]


def admin(server: ServerProcess, *words: str) -> Any:
    """Run `ticketing-admin` against a server, and return its JSON output."""
    (address,) = server.values("admin-listen")
    os.environ["TICKETING_ADMIN_SECRET"] = ADMIN_SECRET
    with redirect_stdout(io.StringIO()) as output:
        assert run_admin(["--address", address, "--json", *words]) == 0
    return json.loads(output.getvalue())


def contents(server: ServerProcess, commit: str) -> dict[str, Any]:
    """Return a server's tickets and waiters, without the fields that change by themselves."""
    more = () if commit == WITHOUT_SHARING else ("limit", "shared")
    return {
        kind: [{name: row[name] for name in names + more} for row in admin(server, kind)[kind]]
        for kind, names in (
            ("tickets", ("token", "keys", "client_id")),
            ("waiters", ("joined", "keys", "client_id")),
        )
    }


def share(url: str, part: str, billing: Any, queue: Callable[..., None]) -> list[object]:
    """Add readers, a semaphore and a restricted client's requests. Return what must stay open."""
    clients = [ticketing.sync.connect(url, secret=SECRETS["all"]) for _ in range(2)]
    held = [
        client.acquire(f"{key} in the {part}", lease=LEASE_S, **options)
        for client in clients
        for key, options in (("readers", {"shared": True}), ("semaphore", {"limit": 2}))
    ]
    queue(f"readers in the {part}")
    queue(f"readers in the {part}", shared=True)
    queue(f"semaphore in the {part}", limit=2)
    held.append(billing.acquire(f"billing/{part}", lease=LEASE_S))
    queue(f"billing/{part}", secret=SECRETS["billing"])
    # The log has this request too. A replay that had lost the prefix would grant it.
    with suppress(ticketing.AuthError):
        billing.acquire(f"forbidden in the {part}", lease=LEASE_S)
        raise SystemExit("the restricted secret may use all keys")
    return [*clients, *held]


def fill(commit: str, url: str, nodes: Sequence[ServerProcess], backup: Path) -> dict[str, Any]:
    """Store one part of the state in a snapshot and another in the log. `nodes[0]` leads."""
    holder = ticketing.sync.connect(url, secret=secret_of(commit), name="holder")
    clients: list[Any] = []

    def queue(*keys: str, secret: str = secret_of(commit), **sharing: object) -> None:
        before = len(contents(nodes[0], commit)["waiters"])
        clients.append(ticketing.sync.connect(url, secret=secret, name="waiter"))
        call, what = (clients[-1].acquire, keys[0]) if sharing else (clients[-1].acquire_set, keys)
        threading.Thread(target=call, args=(what,), kwargs=sharing, daemon=True).start()
        while len(contents(nodes[0], commit)["waiters"]) == before:
            time.sleep(0.05)

    held = [holder.acquire(key, lease=LEASE_S) for key in ("orders/42", "注文/42", b"\x00\xff")]
    held.append(holder.acquire_set(["from", "to"], lease=LEASE_S))
    gone = holder.acquire("released after the snapshot", lease=LEASE_S)
    queue("orders/42")
    queue("orders/42", "to")
    if commit != WITHOUT_SHARING:
        billing = ticketing.sync.connect(url, secret=SECRETS["billing"], name="billing")
        clients += share(url, "snapshot", billing, queue)
    in_backup = contents(nodes[0], commit)
    in_backup["last_token"] = max(int(ticket["token"]) for ticket in in_backup["tickets"])
    admin(nodes[0], "snapshot", str(backup))
    for number, node in enumerate(nodes[1:]):
        admin(node, "snapshot", f"{backup}.{number}")
    gone.release()
    held.append(holder.acquire("only in the log", lease=LEASE_S))
    reference = holder.acquire("handed over", lease=LEASE_S).hand_over()
    queue("orders/42")
    queue("only in the log")
    if commit != WITHOUT_SHARING:
        clients += share(url, "log", billing, queue)
    with holder.acquire("newest") as newest:
        last = {"last_token": newest.token, "reference": reference}
    stored = contents(nodes[0], commit) | last
    for node in nodes:
        node.kill()
    return {"stored": stored, "backup": in_backup}


def recover_now(path: Path) -> None:
    """Recover a node's directory without a pause."""
    words = ["recover", "--data-dir", str(path), "--restart-grace", "0", "--yes"]
    assert run_admin(words) == 0


def recover(commit: str, old: Path, folder: Path, settings: dict[str, Any]) -> dict[str, Any]:
    """Recover a copy of slot 0 of the cluster in `old`, and let it grant a key."""
    shutil.copytree(old / "0", folder / "0")
    recover_now(folder / "0")
    with closing(ClusterProcesses(folder, **settings)) as cluster:
        node = cluster.nodes[0]
        node.start()
        holder = ticketing.sync.connect(node.url, secret=secret_of(commit), name="holder")
        ticket = holder.acquire("after the recovery", lease=LEASE_S)
        stored = contents(node, commit) | {"last_token": ticket.token}
        node.kill()
    return stored


def pause(commit: str, folder: Path, settings: dict[str, Any]) -> dict[str, Any]:
    """Found a cluster with a pause, and let a client wait for a free key."""
    folder.mkdir()
    with closing(ClusterProcesses(folder, restart_grace=f"{PAUSE_S}s", **settings)) as cluster:
        cluster.start()
        leader = cluster.nodes[cluster.leader(unanimous=True)]
        waiter = ticketing.sync.connect(cluster.url, secret=secret_of(commit), name="waiter")
        threading.Thread(target=waiter.acquire, args=("during the pause",), daemon=True).start()
        while not (stored := contents(leader, commit))["waiters"]:
            time.sleep(0.05)
        for node in cluster.nodes:
            node.kill()
    return stored


def stop(commit: str, old: Path, folder: Path, settings: dict[str, Any]) -> None:
    """Make each node of the cluster in `old` stop for good, for the reasons in `STOP_FILES`."""
    (secret := old.with_name("cluster-secret")).write_text(SECRETS["all"][::-1])
    settings = settings | {"cluster_secret_file": str(secret)}
    for slot, name in enumerate(STOP_FILES):
        work = shutil.copytree(old, old.with_name(name))
        with closing(ClusterProcesses(work, **settings)) as cluster:
            if name == "stopped-copied":
                run_beside_copy(cluster, shutil.copytree(old / "0", work / "copy"), settings)
            else:
                recover_now(work / "2")
                successor = cluster.nodes[2]
                successor.start()
                if name == "stopped-replaced":
                    client = ticketing.sync.connect(successor.url, secret=secret_of(commit))
                    client.acquire("after the recovery").release()
                cluster.nodes[1].begin()
            assert cluster.nodes[slot].wait() == 4
        assert (work / str(slot) / name).exists()
        shutil.copytree(work / str(slot), folder / str(slot))


def run_beside_copy(cluster: ClusterProcesses, copy: Path, settings: dict[str, Any]) -> None:
    """Start a cluster, and then a second process for slot 0."""
    cluster.start()
    cluster.leader(unanimous=True)
    nodes = (f"{node.values('peer')[0]}/{node.values('listen')[0]}" for node in cluster.nodes)
    place: dict[str, Any] = {"cluster": ",".join(nodes), "slot": "0", "peer_listen": "127.0.0.1:0"}
    with closing(ServerProcess(data_dir=str(copy), **place, **settings)) as second:
        second.begin()
        assert second.wait() == 4


def conflict(commit: str, old: Path, folder: Path, settings: dict[str, Any]) -> dict[str, Any]:
    """Make slot 0 of the cluster in `old` stop, because its leader lacks a committed grant."""
    work = shutil.copytree(old, old.with_name("set-back"))
    with closing(ClusterProcesses(work, **settings)) as cluster:

        def term_of_leader() -> int:
            page = cluster.nodes[cluster.leader()].get("/status")
            return int(json.loads(page)["node"]["term"])

        healthy, *others = cluster.nodes
        start_together(cluster.nodes[:2])
        leader = cluster.nodes[cluster.leader()]
        holder = ticketing.sync.connect(cluster.url, secret=secret_of(commit), name="holder")
        # This history must outgrow whatever the other nodes write in the same term.
        for _ in range(100):
            holder.acquire("released before the conflict").release()
        ticket = holder.acquire("before the conflict", lease=LEASE_S)
        stored = contents(leader, commit) | {"last_token": ticket.token}
        while applied(healthy) < applied(leader):
            time.sleep(0.05)
        term = term_of_leader()

        cluster.pause(0)
        cluster.kill(1)
        cluster.wipe(1)
        shutil.copytree(old / "1", work / "1")
        start_together(others)
        # Entries of the same term look alike, and a leader probes with its predecessor's last one.
        previous_term = 0
        while previous_term <= term:
            previous_term = term_of_leader()
            for node in others:
                node.kill()
            start_together(others)
        cluster.resume(0)
        assert healthy.wait() == 4
    assert (work / "0/stopped-conflict").exists()
    shutil.copytree(work / "0", folder / "0")
    return stored


def applied(node: ServerProcess) -> int:
    """Return the index of the last entry that a node has applied."""
    return int(json.loads(node.get("/status"))["node"]["applied"])


def repair(commit: str, old: Path, folder: Path, settings: dict[str, Any]) -> dict[str, Any]:
    """Let the server in `old` repair torn writes on a full disk, and grant a key after each."""
    with small_disk(mount := old.with_name("disk"), 16) as disk:
        data = shutil.copytree(old, disk.inside / "data")
        for size_mib in REPAIRED_MIB:
            with max(data.glob("wal-*")).open("r+b") as segment:
                segment.seek(len(segment.read().rstrip(b"\0")) + 100)
                segment.write(b"torn")
            ballast = disk.fill()
            # This leaves room for the copy of the torn bytes, but not for a larger segment.
            os.truncate(ballast, ballast.stat().st_size - size_mib * MIB - MIB // 2)
            with closing(ServerProcess(data_dir=str(mount / "data"), **settings)) as server:
                server.program = [*disk.prefix, *server.program]
                server.start()
                holder = ticketing.sync.connect(server.url, secret=secret_of(commit), name="holder")
                ticket = holder.acquire(f"in a segment of {size_mib} MiB", lease=LEASE_S)
                stored = contents(server, commit) | {"last_token": ticket.token}
        shutil.copytree(data, folder)
    assert segments_mib(folder)[-2:] == REPAIRED_MIB
    return stored


def segments_mib(folder: Path) -> tuple[float, ...]:
    """Return the sizes of a directory's log segments, oldest first."""
    return tuple(segment.stat().st_size / MIB for segment in sorted(folder.glob("wal-*")))


def set_aside(work: Path, tool: Sequence[str]) -> None:
    """Set the durable server's files aside, and restore the backup in their place."""
    data = f"--data-dir={shutil.copytree(work / 'durable', work / 'set-aside')}"
    restore = ["restore", f"--snapshot={work / 'backup'}", "--slots=1", "--restart-grace=0"]
    for words in (["set-aside", "--yes"], restore):
        subprocess.run([*tool, *words, data], check=True)


def pack(folder: Path, into: Path) -> None:
    """Archive a folder, because Git keeps neither permissions nor sparse files."""

    def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
        member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
        return member

    with tarfile.open(into / f"{folder.name}.tar.gz", "w:gz") as archive:
        archive.add(folder, ".", filter=anonymous)


def as_json(value: object, indent: str = "") -> str:
    """Return a value as JSON, with each item of a list on one line."""
    inner = indent + " "
    if value and isinstance(value, dict):
        lines = (f"{inner}{json.dumps(name)}: {as_json(it, inner)}" for name, it in value.items())
        return "{\n" + ",\n".join(lines) + f"\n{indent}}}"
    if value and isinstance(value, list):
        return "[\n" + ",\n".join(inner + json.dumps(row) for row in value) + f"\n{indent}]"
    return json.dumps(value)


def main(work: Path, commit: str, program: str = "") -> None:
    """Write a release's fixtures, using `work` for the servers' directories."""
    fixtures = FIXTURES / (f"{commit}-ticketingd" if program else commit)
    fixtures.mkdir()
    settings: dict[str, Any] = SETTINGS | access_settings(commit, work)
    expected: dict[str, Any] = {}
    if program:
        ServerProcess.command = staticmethod(lambda: [program])  # type: ignore[method-assign]
        del settings["engine"]
    else:
        expected["names"] = released_names.collect()
    with ServerProcess(data_dir=str(work / "durable"), **settings) as server:
        expected["durable"] = fill(commit, server.url, [server], work / "unused")["stored"]
    pack(work / "durable", fixtures)
    (work / "cluster").mkdir()
    cluster = ClusterProcesses(work / "cluster", **settings)
    try:
        cluster.start()
        leader = cluster.nodes[cluster.leader(unanimous=True)]
        nodes = sorted(cluster.nodes, key=lambda node: node is not leader)
        filled = fill(commit, cluster.url, nodes, work / "backup")
    finally:
        cluster.close()
    pack(work / "cluster", fixtures)
    (fixtures / "backup").write_bytes((work / "backup").read_bytes())
    expected |= {"cluster": filled["stored"], "backup": filled["backup"]}
    if commit not in WITHOUT_SUCCESSION:
        expected["recovered"] = recover(commit, work / "cluster", work / "recovered", settings)
        expected["paused"] = pause(commit, work / "paused", settings)
        pack(work / "recovered", fixtures)
        pack(work / "paused", fixtures)
    if commit not in WITHOUT_STOP_FILES:
        stop(commit, work / "cluster", work / "stopped", settings)
        pack(work / "stopped", fixtures)
    if commit not in WITHOUT_SET_ASIDE:
        in_python = [sys.executable, "-m", "ticketing_server.admin"]
        set_aside(work, [program, "admin"] if program else in_python)
        pack(work / "set-aside", fixtures)
    if commit not in WITHOUT_CONFLICT:
        expected["conflict"] = conflict(commit, work / "cluster", work / "conflict", settings)
        pack(work / "conflict", fixtures)
    if commit not in WITHOUT_SMALL_SEGMENTS:
        expected["repaired"] = repair(commit, work / "durable", work / "repaired", settings)
        pack(work / "repaired", fixtures)
    (fixtures / "expected.json").write_text(as_json(expected) + "\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        main(Path(scratch), *sys.argv[1:])
    # The clients would otherwise try to give their tickets back to the killed servers.
    os._exit(0)
