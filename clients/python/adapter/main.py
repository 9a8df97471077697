"""The conformance adapter for the Python client (see conformance/ADAPTER.md).

The adapter's commands (verbs) are implemented in verbs.py, as coroutines shared by the asyncio and
blocking APIs. With the blocking API the coroutines never suspend, so they run to completion in a
single step, on the main thread or on a worker thread.
"""

import ast
import asyncio
import concurrent.futures
import logging
import os
import re
import signal
import sys
import threading
import time
from collections.abc import Callable, Coroutine
from typing import Any

from verbs import Fields, Unsupported, Verbs, error_answer

CLOSE_SECONDS = 2.0
RESET_SECONDS = 5.0
type Answer = tuple[str, Fields]
type Verb = Coroutine[Any, Any, Fields | None]
type Call = concurrent.futures.Future[Answer]


def parse_item(text: str) -> int | bytes | str:
    if text.startswith("x:"):
        return bytes.fromhex(text[2:])
    if run := re.fullmatch(r"r:([0-9a-f]{2})\*(\d+)", text):
        return bytes.fromhex(run[1]) * int(run[2])
    return int(text) if re.fullmatch(r"-?\d+", text) else text


def parse(line: str) -> tuple[str, str, Fields]:
    number, verb, *parts = line.rstrip("\n").split(" ")
    fields: Fields = {}
    for name, _, value in (part.partition("=") for part in parts):
        items = [parse_item(item) for item in value.split(",")] if value else []
        fields[name] = items[0] if len(items) == 1 else items
    return number, verb, fields


def show(value: Any) -> str:
    if isinstance(value, list | tuple):
        return ",".join(show(item) for item in value)
    return f"x:{value.hex()}" if isinstance(value, bytes) else str(value)


def is_waiting(thread: threading.Thread) -> bool:
    """Return whether a thread has submitted its call to the client, or has exited."""
    frame = sys._current_frames().get(thread.ident or 0)
    caller = frame.f_back if frame else None
    # A `scope` command may have acquired its ticket already and be sleeping inside the `with`
    # block.
    if frame is None or frame.f_code.co_name == "sleep_in_body":
        return True
    return caller is not None and caller.f_code.co_name == "result"


def run_without_loop(verb: Verb) -> Answer:
    """Run a command's coroutine to completion without an event loop.

    This works only with the blocking API, whose calls never suspend the coroutine.
    """
    try:
        verb.send(None)
    except StopIteration as done:
        return "ok", done.value or {}
    except BaseException as error:
        return error_answer(error)
    return "fail", {"text": b"a call of the sync API has to be awaited"}


def outcome(task: asyncio.Task[Fields | None]) -> Answer:
    if task.cancelled():
        return error_answer(asyncio.CancelledError())
    error = task.exception()
    return error_answer(error) if error else ("ok", task.result() or {})


class Warnings(logging.StreamHandler):
    """Keeps the clients' warnings, and passes them on to stderr."""

    def __init__(self) -> None:
        super().__init__()
        self.setLevel(logging.WARNING)
        self.lines: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(record.getMessage())
        super().emit(record)


class Adapter:
    """Runs the harness's commands on the event loop, the main thread or a worker thread."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()
        self.verbs = Verbs()
        self.calls: dict[str, Call] = {}
        self.tasks: dict[str, asyncio.Task[Fields | None]] = {}
        self.started: list[Call] = []
        self.warnings = Warnings()
        logging.getLogger("ticketing").addHandler(self.warnings)
        self.baseline = self.counts()

    def run(self, verb: str, fields: Fields) -> Answer:
        own: Callable[[Fields], Answer] | None = getattr(self, f"own_{verb}", None)
        if own is not None:
            return own(fields)
        method: Callable[[Fields], Verb] | None = getattr(self.verbs, f"do_{verb}", None)
        if method is None:
            return "unsupported", {}
        api = self.verbs.api_of(fields)
        detach, cancel_after = fields.pop("detach", 0), fields.pop("cancel_after_ms", None)
        if api == "sync" and not detach:
            return self.in_main_thread(method(fields), cancel_after)
        if api == "sync" and cancel_after is not None:
            raise Unsupported
        name = fields.get("as", "")
        call = self.start(api, name, method(fields), cancel_after)
        if not detach:
            return call.result()
        self.calls[name] = call
        self.started.append(call)
        return "ok", {}

    def in_main_thread(self, verb: Verb, cancel_after: int | None) -> Answer:
        if cancel_after is None:
            return run_without_loop(verb)
        answer: Answer = ("err", {"kind": "cancelled"})
        main = threading.main_thread().ident or 0
        timer = threading.Timer(
            cancel_after / 1000, lambda: signal.pthread_kill(main, signal.SIGINT)
        )
        try:
            timer.start()
            answer = run_without_loop(verb)
            timer.cancel()
            timer.join()
        except KeyboardInterrupt:
            pass  # the call had already ended
        return answer

    def start(self, api: str, name: str, verb: Verb, cancel_after: int | None) -> Call:
        call: Call = concurrent.futures.Future()
        if api == "sync":
            thread = threading.Thread(
                target=lambda: call.set_result(run_without_loop(verb)), daemon=True
            )
            thread.start()
            while not call.done() and not is_waiting(thread):
                time.sleep(0.0002)  # Calls must start in the order of the requests.
            return call

        def begin() -> None:
            task = self.tasks[name] = self.loop.create_task(verb)
            task.add_done_callback(lambda done: call.set_result(outcome(done)))
            if cancel_after is not None:
                self.loop.call_later(cancel_after / 1000, task.cancel)

        self.loop.call_soon_threadsafe(begin)
        return call

    def own_await(self, fields: Fields) -> Answer:
        try:
            return self.calls[fields["as"]].result(fields.get("timeout_ms", 30_000) / 1000)
        except concurrent.futures.TimeoutError:
            return "err", {"kind": "pending"}

    def own_cancel(self, fields: Fields) -> Answer:
        name = fields["as"]
        if name not in self.calls:
            return "fail", {"text": b"there is no background call of this name"}
        # Only asyncio calls can be cancelled here. Blocking calls run on worker threads, which
        # Python can't interrupt.
        self.loop.call_soon_threadsafe(lambda: self.tasks[name].cancel())
        return "ok", {}

    def own_warnings(self, _: Fields) -> Answer:
        lines = list(self.warnings.lines)
        return "ok", {"count": len(lines), "text": "\n".join(lines).encode()[:4000]}

    def own_fork(self, fields: Fields) -> Answer:
        reading, writing = os.pipe()
        if os.fork() == 0:
            if self.verbs.api_of(fields) == "sync":
                _, answer = run_without_loop(self.verbs.after_fork(fields))
            else:
                answer = asyncio.run(self.verbs.after_fork(fields))
            os.write(writing, repr(answer).encode())
            os._exit(0)
        os.close(writing)
        os.wait()
        with open(reading) as pipe:
            return "ok", ast.literal_eval(pipe.read() or "{}")

    def counts(self) -> Fields:
        descriptors = []
        for number in os.listdir("/proc/self/fd") if os.path.isdir("/proc/self/fd") else []:
            try:
                descriptors.append(os.readlink(f"/proc/self/fd/{number}"))
            except OSError:
                continue  # this was the descriptor of the listing itself
        return {
            "threads": threading.active_count(),
            "tasks": len(asyncio.all_tasks(self.loop)),
            "sockets": sum(name.startswith("socket:") for name in descriptors),
        }

    def own_leak_check(self, _: Fields) -> Answer:
        deadline = time.monotonic() + CLOSE_SECONDS
        while (now := self.counts()) != self.baseline and time.monotonic() < deadline:
            time.sleep(0.01)
        return "ok", {name: max(0, now[name] - self.baseline[name]) for name in now}

    def own_reset(self, _: Fields) -> Answer:
        deadline = time.monotonic() + RESET_SECONDS
        for api, client in self.verbs.opened:
            self.started.append(self.start(api, "", self.verbs.close(client), None))
        _done, pending = concurrent.futures.wait(self.started, deadline - time.monotonic())
        self.verbs.forget()
        self.calls.clear()
        self.tasks.clear()
        self.started.clear()
        self.warnings.lines.clear()
        if pending:
            return "fail", {"text": f"{len(pending)} calls did not end".encode()}
        return "ok", {}


def main() -> None:
    # The adapter uses SIGINT to cancel calls. Restore its handler, because a process started in the
    # background may have SIGINT ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    adapter = Adapter()
    for line in sys.stdin:
        number, verb, fields = parse(line)
        try:
            status, answer = adapter.run(verb, fields)
        except Exception as error:
            status, answer = error_answer(error)
        words = [number, status, *(f"{name}={show(value)}" for name, value in answer.items())]
        print(" ".join(words), flush=True)
    adapter.own_reset({})
    # Threads or sockets leaked by a client must not keep the process alive or change its exit code.
    sys.stdout.flush()
    os._exit(0)


if __name__ == "__main__":
    main()
