"""Tests that mocks, FastAPI and pydantic can evaluate the annotations of every public name."""

import subprocess
import sys

from waiting import LONG

# A name that is imported on demand stays in its module afterwards, which would hide a mistake. So
# the program starts in a new interpreter, with the names that are there from the start.
PROGRAM = """
import importlib, inspect, itertools, typing

def annotated(value):
    if inspect.isclass(value):
        yield value
        for name, member in inspect.getmembers_static(value):
            if not name.startswith("_") or name.endswith("__") and name != "__class__":
                member = member.fget if isinstance(member, property) else member
                if inspect.isfunction(member):
                    yield member
    elif inspect.isfunction(value):
        yield value

present, later = [], []
for name in ("", ".sync", ".errors", ".events", ".testing", ".otel"):
    module = importlib.import_module("ticketing" + name)
    names = getattr(module, "__all__", None) or [n for n in vars(module) if n[0] != "_"]
    present += [vars(module)[public] for public in names if public in vars(module)]
    later += [(module, public) for public in names]

checked = set()
for value in itertools.chain(present, itertools.starmap(getattr, later)):
    for one in annotated(value):
        if one.__module__.startswith("ticketing"):
            typing.get_type_hints(one)
            # A mock with a spec also reads the signatures of private methods.
            methods = inspect.getmembers_static(one, inspect.isfunction)
            for function in [one] if inspect.isfunction(one) else dict(methods).values():
                inspect.signature(function)
            checked.add(one)

import ticketing
blocking, other = map(typing.get_type_hints, (ticketing.sync.connect, ticketing.connect))
assert {**blocking, "return": None} == {**other, "return": None}, blocking
assert {ticketing.sync.Client.inspect, ticketing.Ticket.token.fget, ticketing.Holder} <= checked
"""


def test_every_public_annotation_can_be_evaluated() -> None:
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=LONG
    )
    assert done.returncode == 0, done.stderr
