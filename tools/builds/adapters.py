"""Builds the conformance adapters of all clients whose toolchain is installed."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor

from ticketing_conformance.adapters.languages import Language, load_languages


def _failure_of(language: Language) -> str:
    return "" if language.missing_toolchain() else language.build_adapter()


if __name__ == "__main__":
    with ThreadPoolExecutor(os.cpu_count()) as threads:
        failures = threads.map(_failure_of, load_languages().values())
    raise SystemExit("\n".join(filter(None, failures)) or 0)
