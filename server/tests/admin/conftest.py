"""Imports the admin package before gRPC is imported.

The package sets environment variables that gRPC only reads at import time. This file also makes
the helpers in the parent directory importable.
"""

import sys
from pathlib import Path

import ticketing_server.admin  # noqa: F401

sys.path.insert(0, str(Path(__file__).parent.parent))
