"""Imports the admin package before gRPC is imported.

The package sets environment variables that gRPC only reads at import time.
"""

import ticketing_server.admin  # noqa: F401
