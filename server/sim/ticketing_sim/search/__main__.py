"""Searches every order of events in small clusters of the Python Raft core."""

import argparse
import sys
from concurrent.futures import ProcessPoolExecutor
from functools import partial

from ticketing_sim import bugs
from ticketing_sim.search.explore import SECONDS_MAX, STATES_MAX, search_and_print
from ticketing_sim.search.models import LARGE, MODELS, SMALL

_WORKERS = 2
"""More would need more memory than a small machine has."""


def main(arguments: list[str]) -> int:
    """Run the searches that the command line selects, and return the exit code."""
    parser = argparse.ArgumentParser(prog="search", description=__doc__)
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--model", action="append", choices=MODELS, help="search only this model")
    choice.add_argument("--large", action="store_true", help="search the large models instead")
    choice.add_argument("--bugs", action="store_true", help="find the deliberate bugs")
    choice.add_argument("--bug", metavar="ID", help="find one deliberate bug, and show its trace")
    parser.add_argument(
        "--states", type=int, default=STATES_MAX, help="fail above this many (%(default)s)"
    )
    parser.add_argument(
        "--seconds", type=float, default=SECONDS_MAX, help="fail above this CPU time (%(default)s)"
    )
    chosen = parser.parse_args(arguments)
    if chosen.bugs or chosen.bug:
        if (chosen.states, chosen.seconds) != (STATES_MAX, SECONDS_MAX):
            parser.error("--states and --seconds work without --bugs and --bug")
        return bugs.find_all("1/1", chosen.bug, bugs.SEARCH)
    names = chosen.model or (LARGE if chosen.large else SMALL)
    search = partial(search_and_print, chosen.states, chosen.seconds)
    # A worker that the kernel kills for lack of memory raises an error here.
    with ProcessPoolExecutor(_WORKERS) as workers:
        passed = list(workers.map(search, names))
    return not all(passed)


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
