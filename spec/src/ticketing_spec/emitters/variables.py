"""Generates both servers' list of the environment variables that are not their settings."""

from ticketing_spec.model import Spec

_ABOUT = "The variables of the clients, the admin commands and the package's unit."


def python(spec: Spec, header: str) -> str:
    return (
        f'# {header}\n"""{_ABOUT}"""\n\nfrom typing import Final\n\n'
        f"OTHER_VARIABLES: Final = {{\n{_items(spec)}}}\n"
    )


def rust(spec: Spec, header: str) -> str:
    return (
        f"// {header}\n\n//! {_ABOUT}\n\n"
        f"pub const OTHER_VARIABLES: &[&str] = &[\n{_items(spec)}];\n"
    )


def _items(spec: Spec) -> str:
    """Return the lines of a list of strings in either language."""
    return "".join(f'    "{name}",\n' for name in sorted(spec.variables))
