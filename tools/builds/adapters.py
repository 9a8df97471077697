"""Builds the conformance adapters and replayers of all clients whose toolchain is installed."""

import os
from concurrent.futures import ThreadPoolExecutor

from ticketing_conformance.adapters.languages import Language, load_languages
from ticketing_conformance.lockstep.replayers import has_replayer, replayer_of


def _failure_of(language: Language) -> str:
    if language.missing_toolchain():
        return ""
    failure = language.build_adapter()
    if not failure and has_replayer(language):
        failure = replayer_of(language).build_adapter()
    return failure


if __name__ == "__main__":
    with ThreadPoolExecutor(os.cpu_count()) as threads:
        failures = threads.map(_failure_of, load_languages().values())
    raise SystemExit("\n".join(filter(None, failures)) or 0)
