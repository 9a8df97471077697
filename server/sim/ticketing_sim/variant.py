"""Says which implementations and clocks a run uses, and draws the code for each start."""

from typing import NamedTuple

from ticketing_sim.program import Program
from ticketing_sim.python_node import PYTHON

NATIVE_SHARES = {"python": 0.0, "mixed": 0.5, "native": 1.0}
"""For each value of `--engine` and `--node`, the probability that a start uses the Rust code."""


class Variant(NamedTuple):
    """The options `--engine`, `--node`, `--lockstep` and `--bad-clocks`."""

    engine: str = "python"
    node: str = "python"
    lockstep: bool = False
    bad_clocks: bool = False

    @property
    def needs_rust_node(self) -> bool:
        """Whether the module `ticketing_rust_node` must be importable."""
        return self.lockstep or self.node != "python"

    def options(self) -> str:
        """Return the options that select this variant, each after a space."""
        words = "" if self.engine == "python" else f" --engine {self.engine}"
        words += "" if self.node == "python" else f" --node {self.node}"
        return words + " --lockstep" * self.lockstep + " --bad-clocks" * self.bad_clocks

    def program(self, chance: float) -> Program:
        """Return the code for one start of a node. `chance` is a random number from 0 to 1."""
        if not self.needs_rust_node:
            return PYTHON
        # These modules can't be imported without the Rust node.
        from ticketing_sim import lockstep
        from ticketing_sim.rust_node import NATIVE
        from ticketing_sim.twin_store import TwinStore

        if chance < NATIVE_SHARES[self.node]:
            return NATIVE
        program = PYTHON if self.node == "python" else PYTHON._replace(open_store=TwinStore.open)
        return program._replace(start_node=lockstep.start_node) if self.lockstep else program


PYTHON_ONLY = Variant()
KINDS = (Variant(lockstep=True), Variant(node="native"), Variant(node="mixed"))
"""The variants of `--in-turn`."""
