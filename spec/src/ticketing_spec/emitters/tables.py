"""Lists the generated constants files: one for each client, and those of the servers."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from ticketing_spec.emitters import c, csharp, go, java, javascript, python, ruby, rust
from ticketing_spec.model import Spec

type Emit = Callable[[Spec, str], str]


@dataclass(frozen=True)
class Target:
    """A generated file: its language, its path in the repository, and its generator."""

    language: str
    path: str
    emit: Emit


CLIENT_TARGETS = (
    Target("python", "clients/python/src/ticketing/_wire/constants_gen.py", python.emit),
    Target("go", "clients/go/internal/wire/constants_gen.go", go.emit),
    Target("rust", "clients/rust/src/wire/constants_gen.rs", rust.emit),
    Target("javascript", "clients/js/src/wire/constants_gen.ts", javascript.emit),
    Target(
        "java",
        "clients/java/src/main/java/io/github/ticketingproject/wire/ConstantsGen.java",
        java.emit,
    ),
    Target("csharp", "clients/csharp/src/Wire/ConstantsGen.cs", csharp.emit),
    Target("ruby", "clients/ruby/lib/ticketing/wire/constants_gen.rb", ruby.emit),
    Target("c", "clients/c/src/wire/constants_gen.h", c.emit),
)
"""Only these files have the spec's digest, because the conformance adapters report it."""

_PYTHON = partial(python.emit, with_digest=False)
_RUST = partial(rust.emit, with_digest=False)

SERVER_TARGETS = (
    Target("python", "server/src/ticketing_server/protocol/constants_gen.py", _PYTHON),
    Target("rust", "server/engine/table/src/constants_gen.rs", _RUST),
)

VERSION3_TARGETS = (
    Target("python", "server/src/ticketing_server/protocol/constants_v3_gen.py", _PYTHON),
)
