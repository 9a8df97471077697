"""The failure of a comparison between the Python node and its port to Rust."""

from dataclasses import fields, is_dataclass

_SHOWN_CHARS = 300


class Difference(AssertionError):
    """Raised if the Rust code does something other than the Python code."""

    @classmethod
    def between(cls, what: str, python: object, rust: object) -> Difference:
        """Return an error that shows the first part in which two values differ."""
        while parts := _differing_parts(python, rust):
            name, python, rust = parts
            what += name
        one, other = repr(python), repr(rust)
        first = next((at for at, letter in enumerate(one) if letter != other[at : at + 1]), 0)
        if skipped := max(0, first - _SHOWN_CHARS // 2):
            one, other = f"…{one[skipped:]}", f"…{other[skipped:]}"
        return cls(f"{what}: Python has {one[:_SHOWN_CHARS]}, and Rust has {other[:_SHOWN_CHARS]}")


def _differing_parts(python: object, rust: object) -> tuple[str, object, object] | None:
    if type(python) is not type(rust):
        return None
    ours, theirs = _parts(python), _parts(rust)
    if ours.keys() != theirs.keys():
        return None
    return next(
        ((name, ours[name], theirs[name]) for name in ours if ours[name] != theirs[name]), None
    )


def _parts(value: object) -> dict[str, object]:
    names = [field.name for field in fields(value)] if is_dataclass(value) else []
    if names := getattr(value, "_fields", names):
        return {f".{name}": getattr(value, name) for name in names}
    if isinstance(value, dict):
        return {f"[{key!r}]": part for key, part in value.items()}
    if isinstance(value, list | tuple):
        return {f"[{place}]": part for place, part in enumerate(value)}
    return {}
