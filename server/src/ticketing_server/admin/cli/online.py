"""The `ticketing-admin` commands that talk to a running server."""

import contextlib
import errno
import os
import shlex
import stat
import sys
from argparse import Namespace
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import IO

from ticketing_server.admin import admin_pb2 as pb
from ticketing_server.admin.cli import tables
from ticketing_server.admin.cli.calls import Calls
from ticketing_server.admin.cli.errors import DISK, NO_ANSWER, USAGE, AdminError, NotFound
from ticketing_server.admin.cli.listing import PREFIX_HINT, Listing, Page, page_of, print_list
from ticketing_server.admin.cli.target import Target, target
from ticketing_server.cluster import snapshot_file
from ticketing_server.driver.logger import readable
from ticketing_server.driver.private_output import make_output_private
from ticketing_server.settings.permissions import inode_hint

_RELEASES_AT_ONCE = 8
"""Releases that are sent together can share a disk sync.

The server refuses a 17th call on a connection, and gRPC may still count those just answered.
"""
_TICKETS_SHOWN = 20
_LISTING_TIMEOUT_S = 60.0
_SNAPSHOT_TIMEOUT_S = 600.0
"""The default timeouts for listings and snapshots, both of which can be slow."""
_NOT_THE_FILE = (errno.EMFILE, errno.ENFILE, errno.ENOMEM)
_NO_LEADER = (
    "this node has no leader, so the backup may lack tickets; keep your earlier backups, and use a"
    " node that has a leader if there is one"
)


def status(options: Namespace) -> str:
    """Show a node's counters and the cluster membership."""
    with Calls(target(options)) as calls:
        answer = calls.status()
    if options.json:
        return tables.as_json(tables.status_json(answer))
    return tables.status_table(answer)


def tickets(options: Namespace) -> str:
    """List tickets, sorted by token."""
    stuck: list[pb.Ticket] = []

    def page(after: int, limit: int) -> Page[pb.Ticket]:
        request = pb.ListTicketsRequest(
            key=options.key, after=after, limit=limit, stuck=options.stuck and not options.key
        )
        answer = calls.list_tickets(request)
        found = list(answer.tickets)
        if options.stuck:
            # For one key, or if it doesn't know `stuck`, the server lists the others too.
            found = [ticket for ticket in found if ticket.stuck]
            stuck.extend(found[:1])
        return page_of(answer, found)

    server = _target_with_timeout(options, _LISTING_TIMEOUT_S)
    with Calls(server) as calls:
        end = print_list(options, page, "tickets", tables.tickets_table, tables.ticket_json)
    return end + _how_to_end(stuck[0], server) if stuck and not options.json else end


def _how_to_end(ticket: pb.Ticket, server: Target) -> str:
    key = readable(ticket.keys[0])
    if key.startswith("-"):
        # The key must not look like an option.
        key = r"\x2d" + key[1:]
    command = f"{server.command()} force-release {shlex.quote(key)} {ticket.token}"
    where = "on the leader's machine, or with the leader's --address"
    return f"to end the first one, run this {where}:\n  {command}\n"


def waiters(options: Namespace) -> str:
    """List waiters in arrival order."""

    def page(after: int, limit: int) -> Page[pb.Waiter]:
        request = pb.ListWaitersRequest(key=options.key, after=after, limit=limit)
        answer = calls.list_waiters(request)
        return page_of(answer, list(answer.waiters))

    with Calls(_target_with_timeout(options, _LISTING_TIMEOUT_S)) as calls:
        return print_list(options, page, "waiters", tables.waiters_table, tables.waiter_json)


def force_release(options: Namespace) -> str:
    """Force-release a ticket and show its details."""
    with Calls(target(options)) as calls:
        answer = calls.force_release(options.key, options.token, options.reason)
    if options.json:
        released = tables.ticket_json(answer.released)
        return tables.as_json({"state": tables.state_json(answer.state), "released": released})
    return f"{tables.state_line(answer.state)}released:\n{tables.tickets_table([answer.released])}"


def release_prefix(options: Namespace) -> str:
    """Force-release the tickets that have a key under a prefix, or without `--yes` list them."""

    def page(after: int, limit: int) -> Page[pb.Ticket]:
        request = pb.ListTicketsRequest(prefix=options.prefix, after=after, limit=limit)
        answer = calls.list_tickets(request)
        # A server that doesn't know `prefix` lists all tickets.
        under = [t for t in answer.tickets if any(key.startswith(options.prefix) for key in t.keys)]
        return page_of(answer, under)

    with Calls(_target_with_timeout(options, _LISTING_TIMEOUT_S)) as calls:
        whole = Listing(page).collect()
        state, found = whole.state, whole.items
        if options.yes:
            found = _release_all(calls, found, options.reason)
    if options.json:
        listed = [tables.ticket_json(ticket) for ticket in found]
        return _done(options, state, "", dry_run=not options.yes, tickets=listed)
    table = tables.tickets_table(found[:_TICKETS_SHOWN]) if found else PREFIX_HINT
    if len(found) > _TICKETS_SHOWN:
        table += f"and {len(found) - _TICKETS_SHOWN} more\n"
    what = f"{len(found)} ticket{'' if len(found) == 1 else 's'} under {readable(options.prefix)}"
    if options.yes:
        return _done(options, state, f"{table}released {what}")
    return _done(options, state, f"{table}would release {what}; add --yes to do it")


def _release_all(calls: Calls, found: list[pb.Ticket], reason: str) -> list[pb.Ticket]:
    """Force-release tickets, and return those that hadn't ended in the meantime."""
    released: list[pb.Ticket] = []

    def release(ticket: pb.Ticket) -> None:
        with contextlib.suppress(NotFound):
            calls.force_release(ticket.keys[0], ticket.token, reason)
            released.append(ticket)

    try:
        with ThreadPoolExecutor(_RELEASES_AT_ONCE) as pool:
            for begin in range(0, len(found), _RELEASES_AT_ONCE):
                list(pool.map(release, found[begin : begin + _RELEASES_AT_ONCE]))
    except AdminError as error:
        text = f"stopped after {len(released)} of {len(found)} tickets: {error}"
        raise AdminError(text, error.exit_code) from None
    return sorted(released, key=lambda ticket: ticket.token)


def transfer(options: Namespace) -> str:
    """Transfer leadership to another node."""
    server = target(options)
    with Calls(server) as calls:
        answer = calls.transfer_lead(options.to, options.reason)
    done = f"leadership is being transferred; `{server.command()} status` shows the new leader"
    return _done(options, answer.state, done)


def drain(options: Namespace) -> str:
    """Shut a server down gracefully."""
    with Calls(target(options)) as calls:
        answer = calls.drain(options.reason)
    return _done(options, answer.state, "the server is shutting down, which takes at most 10 s")


def snapshot(options: Namespace) -> str:
    """Save a checked backup to a file or to standard output. A failure leaves no partial file."""
    path: Path | None = options.file
    to = _target_with_timeout(options, _SNAPSHOT_TIMEOUT_S)
    if path is None:
        first, size = _to_output(to)
        print(_backup_report(options, first, size, "standard output"), end="", file=sys.stderr)
        return ""
    with _explaining_disk_errors(path):
        _refuse_if_taken(path)
        with Calls(to) as calls, _open_part(path) as file:
            part = Path(file.name)
            try:
                first, data = _receive(calls)
                file.write(data)
                file.flush()
                os.fsync(file.fileno())
                _publish(part, path)
            finally:
                part.unlink(missing_ok=True)
    return _backup_report(options, first, len(data), readable(str(path)))


def _backup_report(
    options: Namespace, first: pb.TakeSnapshotResponse, size: int, place: str
) -> str:
    """Return the report, and print a warning if the backup may lack tickets."""
    text = f"wrote {size} bytes to {place}"
    if not (warning := _backup_warning(first)):
        return _done(options, first.state, text, size=size)
    # The report of a piped backup goes to standard error, and must remain valid JSON.
    if options.file is not None or not options.json:
        print(f"ticketing-admin: warning: {warning}", file=sys.stderr)
    return _done(options, first.state, text, size=size, warning=warning)


def _backup_warning(first: pb.TakeSnapshotResponse) -> str:
    if first.state.mode != pb.MODE_CLUSTER:
        return ""
    if not first.state.leader:
        return _NO_LEADER
    if not first.behind:
        return ""
    return (
        f"this node isn't keeping up with its leader ({first.behind}), so the backup may lack"
        " tickets; keep your earlier backups, and use another node"
    )


def _to_output(to: Target) -> tuple[pb.TakeSnapshotResponse, int]:
    if sys.stdout.isatty():
        raise AdminError("standard output is a terminal; redirect it to a file or a pipe", USAGE)
    with Calls(to) as calls:
        first, data = _receive(calls)
    make_output_private()
    try:
        with open(sys.stdout.fileno(), "wb", closefd=False) as output:
            output.write(data)
            output.flush()
            if stat.S_ISREG(os.fstat(output.fileno()).st_mode):
                os.fsync(output.fileno())
    except OSError as error:
        raise AdminError(
            f"standard output can't be written ({error.strerror}), so the backup is incomplete",
            DISK,
        ) from None
    return first, len(data)


def _refuse_if_taken(path: Path) -> None:
    if os.path.lexists(path):
        raise FileExistsError(0, "it already exists")


def _publish(part: Path, path: Path) -> None:
    """Give a file its name, unless another file has taken that name in the meantime."""
    try:
        os.link(part, path)
    except OSError:
        # Some file systems have no hard links.
        _refuse_if_taken(path)
        part.rename(path)
    # A folder that may only be written to can't be opened, and neither can one on Windows.
    with contextlib.suppress(PermissionError):
        folder = os.open(path.parent, os.O_RDONLY)
        try:
            os.fsync(folder)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
        finally:
            os.close(folder)


def _open_part(path: Path) -> IO[bytes]:
    """Create a temporary file next to `path` that only the current user can read.

    A backup contains keys and tokens, and anyone who knows a ticket's key and token can release it.
    The name is unique, so a file left behind by a killed command can't block the next backup.
    """
    return NamedTemporaryFile(dir=path.parent, prefix=f"{path.name}.", suffix=".part", delete=False)


def _target_with_timeout(options: Namespace, timeout_s: float) -> Target:
    to = target(options)
    return to if hasattr(options, "timeout") else replace(to, timeout_s=timeout_s)


def _receive(calls: Calls) -> tuple[pb.TakeSnapshotResponse, bytes]:
    """Fetch a backup, and check it. Return the first answer, and the whole backup."""
    first = pb.TakeSnapshotResponse()
    parts = []
    for answer in calls.take_snapshot():
        if answer.HasField("state"):
            first = answer
        parts.append(answer.data)
    data = b"".join(parts)
    parts.clear()
    if not data or len(data) != first.size:
        raise AdminError(
            f"only {len(data)} of {first.size} bytes arrived, so no file was written; try again",
            NO_ANSWER,
        )
    try:
        snapshot_file.decode(data)
    except ValueError as error:
        raise AdminError(
            f"the backup can't be used ({error}), so no file was written; try again", NO_ANSWER
        ) from None
    return first, data


@contextlib.contextmanager
def _explaining_disk_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        advice = "" if error.errno in _NOT_THE_FILE else "; choose another file"
        cause = f"{error.strerror}{inode_hint(path, error)}"
        raise AdminError(f"{str(path)!a} can't be written ({cause}){advice}", DISK) from None


def _done(options: Namespace, state: pb.AppliedState, text: str, **fields: object) -> str:
    if options.json:
        return tables.as_json({"state": tables.state_json(state), **fields})
    return f"{tables.state_line(state)}{text}\n"
