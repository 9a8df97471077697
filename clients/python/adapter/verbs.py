"""Implements the adapter's commands (verbs) for the asyncio and blocking APIs."""

import asyncio
import gc
import importlib.metadata
import inspect
import platform
import threading
import time
from typing import Any

import codec
import ticketing
import ticketing.sync
from ticketing._wire import constants_gen as constants
from ticketing._wire import handshake
from ticketing._wire.frames import Malformed

type Fields = dict[str, Any]

FEATURES = [
    "async",
    "sync",
    "detach",
    "async:cancel",
    "cancel_after",
    "scope",
    "async:scope_cancel",
    "background",
    "renewal",
    "events",
    "fork",
    "forget",
    "sync:slow_hook",
    "tls",
    "mtls",
    "unix",
    "ipv6",
    "fractional",
    "nan",
    "odd_text",
    "contend",
]
TEXTS = ("url", "label", "name", "key_prefix")


class BodyError(Exception):
    """Raised deliberately by the `scope` command to simulate a failing `with` block."""


class CommandError(Exception):
    """Makes a command fail with the given error kind.

    For the `scope` command, `body` reports how the `with` block ended.
    """

    def __init__(self, kind: str, body: str = "") -> None:
        super().__init__(kind)
        self.fields = {"kind": kind, **({"body": body} if body else {})}


class Unsupported(Exception):
    """The client does not support this operation."""


def error_answer(error: BaseException) -> tuple[str, Fields]:
    """Convert an exception to the status and fields to report to the harness."""
    text = {"text": f"{error}".encode("utf-8", "backslashreplace")}
    if isinstance(error, ticketing.WaitTimeoutError):
        return "err", {"kind": error.kind, "ended_by_server": int(error.ended_by_server), **text}
    if isinstance(error, ticketing.TicketingError):
        return "err", {"kind": error.kind, **text}
    if isinstance(error, asyncio.CancelledError | KeyboardInterrupt):
        return "err", {"kind": "cancelled"}
    if isinstance(error, Malformed):
        return "err", {"kind": "malformed", **text}
    if isinstance(error, BodyError):
        return "err", {"kind": "body"}
    if isinstance(error, CommandError):
        return "err", error.fields
    if isinstance(error, Unsupported):
        return "unsupported", {}
    return "fail", {"text": type(error).__name__.encode() + b": " + text["text"]}


async def maybe_await(value: Any) -> Any:
    """Return the result of a client call, awaiting it if it is awaitable."""
    return await value if inspect.isawaitable(value) else value


def as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def as_bytes(key: str | bytes) -> bytes:
    return key.encode() if isinstance(key, str) else key


def key_of(key: bytes, text: int) -> str | bytes:
    return key.decode("utf-8", "surrogateescape") if text else key


def ticket_fields(ticket: Any) -> Fields:
    return {
        "key": as_bytes(ticket.key),
        "keys": [as_bytes(key) for key in ticket.keys],
        "token": ticket.token,
        "remaining_ms": max(0, int(ticket.remaining * 1000)),
        "lost": int(ticket.is_lost),
    }


def duration_options(fields: Fields) -> Fields:
    options: Fields = {}
    for field, option in (("lease", "lease"), ("wait", "wait_timeout")):
        if f"{field}_ms" in fields:
            options[option] = float(fields[f"{field}_ms"]) / 1000
        if f"{field}_ns" in fields:
            options[option] = fields[f"{field}_ns"] / 1e9
    if "auto_extend" in fields:
        options["auto_extend"] = bool(fields["auto_extend"])
    return options


def tls_of(fields: Fields) -> ticketing.TlsOptions | None:
    options = {"tls_ca": "ca_file", "tls_cert": "cert_file", "tls_key": "key_file"}
    options["tls_server_name"] = "server_name"
    given = {options[name]: fields.pop(name).decode() for name in options if name in fields}
    return ticketing.TlsOptions(**given) if given else None


def sleep_in_body(seconds: float) -> None:
    """Sleep while holding a ticket. `main.is_waiting` recognises this function by its name."""
    time.sleep(seconds)


class Verbs:
    """Implements the adapter's commands, and keeps track of clients and tickets by name."""

    def __init__(self) -> None:
        self.forget()

    def forget(self) -> None:
        self.clients: dict[str, tuple[str, Any]] = {}
        self.tickets: dict[str, tuple[str, Any]] = {}
        self.seen: dict[str, list[str]] = {}
        self.opened: list[tuple[str, Any]] = []
        self.signals: list[asyncio.Future[Any]] = []

    def api_of(self, fields: Fields) -> str:
        if "api" in fields:
            return str(fields["api"])
        if fields.get("ticket") in self.tickets:
            return self.tickets[fields["ticket"]][0]
        return self.clients.get(fields.get("client", "c"), ("async", None))[0]

    def client(self, fields: Fields) -> Any:
        return self.clients[fields.get("client", "c")][1]

    def ticket(self, fields: Fields) -> Any:
        return self.tickets[fields.get("ticket", "t")][1]

    def store_ticket(self, fields: Fields, ticket: Any) -> Fields:
        self.tickets[fields.get("as", "t")] = (self.api_of(fields), ticket)
        return ticket_fields(ticket)

    # Codec commands

    async def do_hello(self, _: Fields) -> Fields:
        return {
            "protocol": 1,
            "language": "python",
            "client": importlib.metadata.version("ticketing-client"),
            "runtime": platform.python_version(),
            "features": FEATURES,
            "digest": constants.SPEC_DIGEST,
        }

    async def do_encode(self, fields: Fields) -> Fields:
        if fields.pop("dir") != "client":
            raise Unsupported
        if "keys" in fields:
            fields["keys"] = as_list(fields["keys"])
        return {"wire": codec.encode_request(fields.pop("frame"), fields)}

    async def do_decode(self, fields: Fields) -> Fields:
        if fields["dir"] != "server":
            raise Unsupported
        if fields.get("frame") == "greeting":
            return {"frame": "greeting", **codec.decode_greeting(fields["wire"])}
        name, decoded = codec.decode_reply(fields["wire"])
        return {"frame": name, **decoded}

    async def do_mac(self, fields: Fields) -> Fields:
        names = [
            "secret",
            "greeting",
            "version",
            "client_id",
            "connection",
            "client_nonce",
            "label",
        ]
        return {"mac": handshake.client_mac(*(fields[name] for name in names))}

    async def do_proof(self, fields: Fields) -> Fields:
        names = [
            "secret",
            "greeting",
            "client_nonce",
            "role",
            "keepalive_s",
            "fingerprint",
            "leader",
        ]
        return {"proof": handshake.server_proof(*(fields[name] for name in names))}

    async def do_nonce(self, fields: Fields) -> Fields:
        return {"nonce": handshake.client_nonce(fields["seed"], fields["connection"])}

    # API commands

    async def do_open(self, fields: Fields) -> None:
        api, name = fields.pop("api"), fields.pop("as", "c")
        seen: list[str] = []
        delay_s = fields.pop("event_delay_ms", 0) / 1000

        def on_event(event: ticketing.Event) -> None:
            seen.append(event.kind)
            time.sleep(delay_s)

        options: Fields = {"on_event": on_event}
        if (tls := tls_of(fields)) is not None:
            options["tls"] = tls
        for field, value in fields.items():
            if field.endswith("_ms"):
                option = "wait_timeout" if field == "wait_ms" else field.removesuffix("_ms")
                options[option] = value / 1000
            elif field in ("release_on_close", "lazy"):
                options[field] = bool(value)
            else:
                options[field] = key_of(value, text=1) if field in TEXTS else value
        connect = ticketing.sync.connect if api == "sync" else ticketing.connect
        client = await maybe_await(connect(**options))
        self.clients[name], self.seen[name] = (api, client), seen
        self.opened.append((api, client))

    def acquiring(self, fields: Fields) -> Any:
        client, text, options = self.client(fields), fields.get("text", 0), duration_options(fields)
        if "limit" in fields:
            limit = fields["limit"]
            options["limit"] = limit if isinstance(limit, int) else float(limit)
        if "shared" in fields:
            options["shared"] = bool(fields["shared"])
        if "keys" in fields:
            # `try_acquire` accepts only one key. To acquire several keys without waiting, set
            # `wait_timeout` to 0 instead.
            if fields.get("try"):
                options["wait_timeout"] = 0
            keys = [key_of(key, text) for key in as_list(fields["keys"])]
            return client.acquire_set(keys, **options)
        key = key_of(fields["key"], text)
        return (client.try_acquire if fields.get("try") else client.acquire)(key, **options)

    async def do_acquire(self, fields: Fields) -> Fields:
        ticket = await maybe_await(self.acquiring(fields))
        if ticket is None:
            raise ticketing.HeldError("the key is held")
        return self.store_ticket(fields, ticket)

    async def do_adopt(self, fields: Fields) -> Fields:
        adopting = self.client(fields).adopt(fields["reference"], **duration_options(fields))
        return self.store_ticket(fields, await maybe_await(adopting))

    async def do_release(self, fields: Fields) -> None:
        await maybe_await(self.ticket(fields).release())

    async def do_extend(self, fields: Fields) -> Fields:
        ticket = self.ticket(fields)
        await maybe_await(ticket.extend(**duration_options(fields)))
        return {"remaining_ms": max(0, int(ticket.remaining * 1000))}

    async def do_hand_over(self, fields: Fields) -> Fields:
        return {"reference": self.ticket(fields).hand_over()}

    async def do_forget(self, fields: Fields) -> None:
        api, ticket = self.tickets.pop(fields["ticket"])
        if fields.get("keep") == "lost":
            if api == "sync":
                threading.Thread(target=ticket.wait_lost, daemon=True).start()
            else:
                self.signals.append(asyncio.ensure_future(ticket.wait_lost()))
        del ticket
        gc.collect()

    async def do_ticket(self, fields: Fields) -> Fields:
        return ticket_fields(self.ticket(fields))

    async def do_wait_lost(self, fields: Fields) -> None:
        ticket, seconds = self.ticket(fields), fields.get("timeout_ms", 30_000) / 1000
        if self.api_of(fields) == "sync":
            lost = ticket.wait_lost(timeout=seconds)
        else:
            waiting = asyncio.ensure_future(ticket.wait_lost())
            await asyncio.wait([waiting], timeout=seconds)
            lost = waiting.done() and waiting.result()
            waiting.cancel()
        if not lost:
            raise CommandError("pending")

    async def do_inspect(self, fields: Fields) -> Fields:
        key = key_of(fields["key"], fields.get("text", 0))
        found = await maybe_await(self.client(fields).inspect(key))
        return {
            "holders": found.holder_count,
            "waiters": found.waiter_count,
            "paused_ms": round(found.paused_for * 1000),
            "tokens": [one.token for one in found.holders],
            "limits": [one.limit or constants.HOLDER_LIMIT_SHARED for one in found.holders],
            "remaining_ms": [round(one.remaining * 1000) for one in found.holders],
            "labels": [one.label.encode() for one in found.holders],
            "names": [one.name.encode() for one in found.holders],
        }

    async def do_ping(self, fields: Fields) -> None:
        await maybe_await(self.client(fields).ping())

    async def close(self, client: Any) -> None:
        await maybe_await(client.close())

    async def do_close(self, fields: Fields) -> None:
        await self.close(self.client(fields))

    async def do_events(self, fields: Fields) -> Fields:
        seen = self.seen[fields.get("client", "c")]
        words, seen[:] = list(seen), []
        return {"events": words}

    async def do_scope(self, fields: Fields) -> Fields:
        seconds, ended = fields.get("hold_ms", 0) / 1000, ""
        scope = self.acquiring(fields)
        if fields.get("try"):
            scope = await maybe_await(scope)
            if scope is None:
                raise ticketing.HeldError("the key is held")
        try:
            if self.api_of(fields) == "sync":
                with scope as ticket:
                    ended = "done"
                    self.store_ticket(fields, ticket)
                    sleep_in_body(seconds)
                    if fields.get("raise"):
                        raise BodyError
            else:
                async with scope as ticket:
                    ended = "done"
                    self.store_ticket(fields, ticket)
                    try:
                        await asyncio.sleep(seconds)
                    except asyncio.CancelledError:
                        ended = "cancelled"
                        raise
                    if fields.get("raise"):
                        raise BodyError
        except ticketing.LostError:
            raise CommandError("lost", ended) from None
        return {"body": ended}

    async def after_fork(self, fields: Fields) -> Fields:
        """Try to use the parent's client and ticket in a forked child, and report any errors."""
        answer = {"child": "ok", "ticket": "ok"}
        try:
            await maybe_await(self.ticket(fields).release())
        except ticketing.TicketingError as error:
            answer["ticket"] = error.kind
        client = self.client(fields)
        try:
            ticket = await maybe_await(client.acquire(fields["key"], lease=10))
            await maybe_await(ticket.release())
            await maybe_await(client.close())
        except ticketing.TicketingError as error:
            answer["child"] = error.kind
        return answer

    async def do_contend(self, fields: Fields) -> None:
        path = fields["file"].decode()
        for _ in range(fields["times"]):
            ticket = await maybe_await(self.acquiring(fields))
            with open(path, "r+") as counter:
                number = int(counter.read() or "0")
                counter.seek(0)
                counter.write(str(number + 1))
            with open(f"{path}.tokens", "a") as tokens:
                tokens.write(f"{ticket.token}\n")
            await maybe_await(ticket.release())
