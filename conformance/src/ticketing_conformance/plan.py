"""The tests that pytest has collected, as sent from the collecting process to the main process."""

import json
import os
from dataclasses import asdict, dataclass, field
from pathlib import Path


@dataclass
class Plan:
    """The tests that a run is to perform."""

    suites: dict[str, str] = field(default_factory=dict)
    """The suite of each chosen test, by pytest's node id."""
    left_out: int = 0
    """The number of tests that an option such as `--case`, `--share` or `-k` has removed."""

    def write(self, path: Path) -> None:
        """Write the plan. Every worker writes the same one, so the file is replaced atomically."""
        new = path.with_suffix(f".{os.getpid()}")
        new.write_text(json.dumps(asdict(self)), encoding="utf-8")
        new.replace(path)

    @classmethod
    def read(cls, path: Path) -> Plan:
        """Read the plan, which is empty if the run ended before the tests were collected."""
        return cls(**json.loads(path.read_text(encoding="utf-8"))) if path.exists() else cls()
