"""The `lockstep` suite, which compares the clients' cores without sockets (see LOCKSTEP.md)."""

from collections.abc import Sequence
from contextlib import closing

from ticketing_conformance.adapters.languages import Language
from ticketing_conformance.lockstep.findings import describe, examine
from ticketing_conformance.lockstep.narration import narrate
from ticketing_conformance.lockstep.replayers import ReplayerPool
from ticketing_conformance.lockstep.search import Search
from ticketing_conformance.lockstep.steps import Step
from ticketing_conformance.lockstep.traces import Trace
from ticketing_conformance.results import Result
from ticketing_conformance.suites.resources import Tools

SUITE = "lockstep"


def run_fixed(trace: Trace, language: Language, tools: Tools) -> Result:
    """Check one client on a fixed trace."""
    core, reference = tools.replayers.get(language), tools.replayers.reference()
    run = trace.judge(examine(core, reference, trace.steps))
    return _result([describe(language.name, run)] if run.fault else [])


def run_generated(trace: Trace, languages: Sequence[Language], tools: Tools) -> Result:
    """Check all clients on the traces of the chosen seeds."""
    cores = {language.name: tools.replayers.get(language) for language in languages}
    search = Search(cores, tools.replayers.reference())
    if trace.generated == "with stalls":
        search.stall(tools.seeds)
    else:
        search.compare(tools.seeds)
    return _result(search.failures())


def show_steps(steps: Sequence[Step], languages: Sequence[Language]) -> bool:
    """Print what each client does in a trace. Return whether none has a fault."""
    with closing(ReplayerPool()) as replayers:
        runs = [examine(replayers.get(it), replayers.reference(), steps) for it in languages]
    for language, run in zip(languages, runs, strict=True):
        print(*narrate(run), f"{language.name}: {run.fault or 'no fault'}", sep="\n")
    return not any(run.fault for run in runs)


def _result(failures: Sequence[str]) -> Result:
    return Result("", "", "", "failed" if failures else "passed", reason="\n\n".join(failures))
