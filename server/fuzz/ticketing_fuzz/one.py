"""Runs one target with atheris: `python -m ticketing_fuzz.one TARGET [LIBFUZZER OPTION…]`."""

import sys
from importlib import import_module


def main() -> None:
    """Run the target named on the command line until libFuzzer exits."""
    # Import atheris dynamically, because it has no type hints and isn't always installed.
    atheris = import_module("atheris")
    _, name, *options = sys.argv
    with atheris.instrument_imports(include=["ticketing_server"]):
        from ticketing_fuzz.targets import TARGETS
    atheris.Setup([sys.argv[0], *options], TARGETS[name].run)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
