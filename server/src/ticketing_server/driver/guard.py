"""Detects exceptions in the dispatcher, after which its state can't be trusted."""

from collections.abc import Callable, Iterable
from functools import wraps
from typing import Any

READS = frozenset(
    (
        "cluster_status",
        "connection_of",
        "counters",
        "find_keys",
        "key_row",
        "last_label_of",
        "overview",
        "part_bytes",
        "walk",
    )
)
"""The dispatcher's read-only methods. An exception in one of these can't corrupt its state."""


def guard(
    owner: object, failed: Callable[[Exception], None], names: Iterable[str] | None = None
) -> None:
    """Wrap methods of `owner` so that they report exceptions to the `failed` callback.

    Each exception is reported and then re-raised, so it is noticed even if the caller swallows it.
    `names` lists the methods to wrap. It defaults to all public dispatcher methods except those in
    `READS`.
    """
    for name in _changing(type(owner)) if names is None else names:
        wrap = _guarded_feed if name == "feed" else _guarded
        setattr(owner, name, wrap(getattr(owner, name), failed))


def _changing(kind: type) -> list[str]:
    return [
        name
        for name in dir(kind)
        if not name.startswith("_") and name not in READS and callable(getattr(kind, name))
    ]


def _guarded(method: Callable[..., Any], failed: Callable[[Exception], None]) -> Callable[..., Any]:
    @wraps(method)
    def call(*arguments: Any, **named: Any) -> Any:
        try:
            return method(*arguments, **named)
        except Exception as error:
            failed(error)
            raise

    return call


def _guarded_feed(
    method: Callable[..., Any], failed: Callable[[Exception], None]
) -> Callable[..., Any]:
    """A faster version of `_guarded` for the `feed` method, which is on the hot path."""

    def feed(connection: int, data: bytes, now_ns: int) -> None:
        try:
            method(connection, data, now_ns)
        except Exception as error:
            failed(error)
            raise

    return feed
