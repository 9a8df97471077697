"""Imports a module's public names on first use.

`asyncio`, `ssl` and `dataclasses` take several times as long to import as a short script needs to
take a lock with the blocking client.
"""

import sys
from collections.abc import Callable


def on_demand(
    namespace: dict[str, object], **sources: str
) -> tuple[Callable[[str], object], Callable[[], list[str]]]:
    """Return `__getattr__` and `__dir__` for a module. A source is `module` or `module:name`."""

    def get(name: str) -> object:
        if name not in sources:
            raise AttributeError(f"module {namespace['__name__']!r} has no attribute {name!r}")
        module, _, member = sources[name].partition(":")
        __import__(module)
        value = getattr(sys.modules[module], member) if member else sys.modules[module]
        namespace[name] = value
        return value

    return get, lambda: sorted({*namespace, *sources})


class ModuleOnDemand:
    """Stands in for a module that only annotations name, so that they can still be evaluated."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __getattr__(self, member: str) -> object:
        return getattr(__import__(self._name), member)
