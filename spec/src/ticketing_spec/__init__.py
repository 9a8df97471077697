"""The machine-readable protocol spec, and the tools that generate files from it.

`load_spec()` returns version 5 of the protocol. `load_version(4)` and `load_version(3)` return the
versions that older clients use.
"""

from ticketing_spec.model import CoreRule, Field, Frame, Spec, SpecError, load_spec, load_version

__all__ = ["CoreRule", "Field", "Frame", "Spec", "SpecError", "load_spec", "load_version"]
