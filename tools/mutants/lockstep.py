"""Plants bugs in a copy of each client, and checks that lockstep's seeds or traces catch them."""

import argparse
import shutil
import subprocess
import tempfile
import tomllib
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from ticketing_conformance.adapters.languages import (
    CLONE_DIR,
    HARNESS_DIR,
    Language,
    load_languages,
)
from ticketing_conformance.lockstep.comparison import compare
from ticketing_conformance.lockstep.findings import has_stalls
from ticketing_conformance.lockstep.replayers import Process, Reference, entry_of, replayer_of
from ticketing_conformance.lockstep.search import FIXED_SEEDS
from ticketing_conformance.lockstep.steps import generate
from ticketing_conformance.lockstep.traces import load_traces
from ticketing_conformance.lockstep.world import CRASH, Run, play


class NotCaught(Exception):
    """A bug could not be planted, or no seed has shown it."""


@dataclass(frozen=True)
class Bug:
    """A table `bug` in a replayer's entry."""

    about: str
    file: str
    find: str
    replace: str

    def planted(self) -> str:
        """Return the file's text with the bug."""
        text = (CLONE_DIR / self.file).read_text(encoding="utf-8")
        if (count := text.count(self.find)) != 1:
            raise NotCaught(f"{self.file} must have {self.find!r} once (found {count})")
        return text.replace(self.find, self.replace)


def bugs_of(language: Language) -> list[Bug]:
    """Return the bugs for a client."""
    entry = tomllib.loads(entry_of(language).read_text(encoding="utf-8"))
    return [Bug(**bug) for bug in entry["bug"]]


def _copy_clients(root: Path) -> None:
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "clients"]
    for name in subprocess.check_output(listing, cwd=CLONE_DIR, text=True).split("\0"):
        if (CLONE_DIR / name).is_file():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(CLONE_DIR / name, root / name)


def _first_failure(replayer: Language, runs: list[Run]) -> Run | None:
    if error := replayer.build_adapter():
        raise NotCaught(error)
    with closing(Process(replayer)) as core:
        compared = (compare(core, run) for run in runs)
        return next((run for run in compared if run.fault), None)


def catch(language: Language, runs: list[Run]) -> Iterator[str]:
    """Yield the difference that each of a client's bugs causes. Raise NotCaught if one has none."""
    replayer = replayer_of(language)
    if control := _first_failure(replayer, runs):
        raise NotCaught(f"it fails even without a bug: {control.fault}")
    with tempfile.TemporaryDirectory() as folder:
        _copy_clients(Path(folder))
        for bug in bugs_of(language):
            Path(folder, bug.file).write_text(bug.planted(), encoding="utf-8")
            failure = _first_failure(replace(replayer, own_folder=Path(folder)), runs)
            if failure is None:
                raise NotCaught(f"no trace shows that {bug.about}")
            if failure.fault == CRASH:  # The copy may just be incomplete.
                raise NotCaught(f"{CRASH}: {failure.detail}")
            yield f"{bug.about}: {failure.fault}"
            shutil.copy(CLONE_DIR / bug.file, Path(folder, bug.file))


def main() -> int:
    languages = load_languages()
    parser = argparse.ArgumentParser(prog="python -m tools.mutants.lockstep", description=__doc__)
    parser.add_argument("--only", action="append", choices=languages, help="only this client")
    names = parser.parse_args().only or languages
    reference = Reference()
    files = sorted(HARNESS_DIR.glob("cases/lockstep/*.trace"))
    fixed = [trace.steps for file in files for trace in load_traces(file) if trace.steps]
    traces = [*fixed, *map(generate, FIXED_SEEDS)]
    runs = [play(reference, steps) for steps in traces if not has_stalls(steps)]
    status = 0
    for name in names:
        if reason := languages[name].missing_toolchain():
            print(f"SKIPPED {reason}", flush=True)
            continue
        try:
            for difference in catch(languages[name], runs):
                print(f"caught in {name}: {difference}", flush=True)
        except NotCaught as error:
            print(f"FAILED in {name}: {error}", flush=True)
            status = 1
    return status


if __name__ == "__main__":
    raise SystemExit(main())
