"""Administration: the server's gRPC service and the `ticketing-admin` command.

`spec/admin.proto` defines the service, and `guard` checks the callers' secrets. Only
`service.listening` and `cli.over_grpc` import gRPC, and both are imported lazily.
"""

import os

# gRPC reads these environment variables on import. GRPC_VERBOSITY turns off gRPC's logging, which
# would otherwise appear in our output.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
# Turn off gRPC's fork handlers. When uvloop starts the snapshot subprocess, these handlers
# sometimes cause it to crash.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

GRPC_THREADS = min(max(os.cpu_count() or 1, 4), 16) + 3
"""gRPC starts a pool and three more threads, and crashes or hangs if the system refuses one."""
