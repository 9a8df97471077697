"""Simulates whole clusters in one process: servers, disks, the network, clients and clocks.

A single number, the seed, determines everything that happens, so any failure can be reproduced. The
simulator runs the production code for the nodes, their storage, the lock tables and the Python
client's core. This code never accesses a clock, a socket or a disk directly, so the simulator can
substitute its own.

- `schedule`: the event queue and the machines' clocks.
- `disk`, `network`: disks and networks that lose, delay, duplicate and corrupt data.
- `process`: the base class of all simulated programs, which can be suspended and killed.
- `standalone_host`, `cluster_host`, `disk_writer`: servers.
- `node_view`, `python_node`, `rust_node`: what a host knows of its node, and both kinds of node.
- `program`, `variant`: the choice between them.
- `lockstep`, `twin_store`, `difference`: compare the Rust Raft core and store with Python's.
- `client`, `jobs`, `client_v3`: clients, and the programs that use them.
- `faults`, `cluster_faults`: random faults, which are repaired after a while.
- `beliefs`, `table_checks`, `ledger`, `raft_checks`: invariant checks.
- `world`: runs one seed with all these parts. `runs` and `__main__` run many seeds.
- `search`: tries every order of events in small clusters, instead of random ones.
- `bugs`: deliberately injected bugs, to check that the simulator finds them.
- `seeding`: patches a bug into a module as it is imported. `tools.mutants` uses it too.
- `rust_build`, `rust_seeding`: compile the Rust node, as it is or with a bug.
"""
