"""Checks that the conformance cases catch deliberate bugs."""

import argparse
import os
from pathlib import Path

from ticketing_conformance.adapters.languages import CLONE_DIR, HARNESS_DIR
from ticketing_conformance.share import WHOLE, share_of

from tools.mutants.proof import prove

parser = argparse.ArgumentParser(prog="python -m tools.mutants", description=__doc__)
parser.add_argument("--share", type=share_of, default=WHOLE, metavar="K/N", help="part K of N")
parser.add_argument("--report", type=Path, default=HARNESS_DIR / "report", metavar="FOLDER")
parser.add_argument("mutants", nargs="*", metavar="ID", help="check only these bugs")
options = parser.parse_args()
# Mutated programs start in other folders, and must find `tools` there too.
imports = (str(CLONE_DIR), os.environ.get("PYTHONPATH"))
os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, imports))
raise SystemExit(prove(options.share, options.mutants, options.report))
