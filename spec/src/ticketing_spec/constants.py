"""Lists the constants that are generated for every language."""

from collections.abc import Iterator
from dataclasses import dataclass

from ticketing_spec.model import HEADER_BYTES, Spec


@dataclass(frozen=True)
class Named:
    """A constant, its description, and the section of the generated file it belongs in."""

    section: str
    name: str
    value: int | bytes
    about: str


def constants(spec: Spec) -> Iterator[Named]:
    """Yield a spec's constants in the order they appear in the generated files."""
    yield Named("Protocol", "PROTOCOL_VERSION", spec.version, "The version of this spec.")
    if spec.min_version < spec.version:
        about = "The lowest version that peers still speak."
        yield Named("Protocol", "PROTOCOL_VERSION_MIN", spec.min_version, about)
    for direction, prefix in (("client", "OP"), ("server", "REPLY")):
        for frame in spec.frames_of(direction):
            assert frame.op is not None
            about = f"`{frame.op_char}` {frame.about}"
            yield Named(
                f"Frames of the {direction}", f"{prefix}_{upper(frame.name)}", frame.op, about
            )
    for error in spec.errors:
        yield Named("Error codes", f"ERROR_{upper(error.name)}", error.code, error.when)
    for enum in spec.enums:
        for value in enum.values:
            name = f"{upper(enum.name)}_{upper(value.name)}"
            yield Named(enum.about.rstrip("."), name, value.value, f"{value.about}.")
    for context in spec.contexts:
        yield Named(
            "Texts that are hashed or compared", upper(context.name), context.data, context.about
        )
    yield Named("Sizes", "HEADER_BYTES", HEADER_BYTES, "Bytes of a frame before its body.")
    for digest in spec.digests:
        name = f"{upper(digest.name)}_BYTES"
        yield Named("Sizes", name, digest.size, f"Bytes of {digest.name}.")
    for preamble in spec.preambles:
        name = f"{upper(preamble.name)}_BYTES"
        yield Named("Sizes", name, preamble.fixed_bytes, f"Bytes of the {preamble.name}.")
    titles = {"limit": "Limits of the wire", "default": "Defaults", "timer": "Timers"}
    for constant in spec.constants:
        yield Named(titles[constant.group], upper(constant.name), constant.value, constant.about)


def upper(name: str) -> str:
    return name.upper()


def words(name: str) -> list[str]:
    """Split a name into lower-case words."""
    return name.lower().split("_")


def camel(name: str) -> str:
    """Convert a name to UpperCamelCase."""
    return "".join(word.capitalize() for word in words(name))


def width(value: int) -> int:
    """Return the unsigned integer width needed to hold a value: 32 or 64 bits."""
    return 32 if value < 1 << 32 else 64


def is_op(item: Named) -> bool:
    """Return whether a constant is an opcode.

    For most languages, opcodes are emitted as character literals.
    """
    return item.name.startswith(("OP_", "REPLY_"))
