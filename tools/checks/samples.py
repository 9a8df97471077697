"""The fixed samples of cases that run where all of them would take too long."""

CI_CLIENT_CASES = (
    "behaviour/extend",
    "behaviour/lease-ends-and-hands-on",
    "behaviour/waiter-keeps-its-place",
    "behaviour/wrong-secret",
    "behaviour/mtls",
)
CI_CLUSTER_CASES = ("cluster/a-queue-over-a-kill", "cluster/held-back-waiters")
CI_MIXED_CLUSTER = "--leader=native --case=cluster/clients-find-the-leader"
"""It kills a leading ticketingd, whose Python followers must then have all tickets."""
CI_RUST_SEEDS = ("--node=native --first=57 --seeds=3", "--node=mixed --first=65 --seeds=3")
"""Each has a durable server, and clusters of three and five nodes."""
CI_SWEEP_CASES = (
    "ticketingd/start/mkdir/directory/1/ENOSPC/once",
    "ticketingd/start/open/any/1/EMFILE/for-good",
    "ticketingd/start/thread/any/3/EAGAIN/for-good",
    "ticketingd/grant/accept/any/1/EMFILE/for-good",
    "ticketingd/grant/sync/wal-N/2/EIO/once",
    "ticketingd/grant/write/wal-N/1/ENOSPC/once",
    "ticketingd/segment/open/any/1/EMFILE/for-good",
    "ticketingd/segment/rename/spare/1/ENOSPC/for-good",
    "ticketingd/segment/write/spare/2/ENOSPC/for-good",
    "ticketingd/restart/read/wal-N/1/EIO/once",
    "ticketingd/snapshot/sync/snapshot-N.tmp/1/ENOSPC/for-good",
    "ticketingd/replay/open/wal-N/1/EMFILE/for-good",
    "ticketing-server/grant/sync/wal-N/2/EIO/once",
    "ticketing-server/segment/rename/spare/1/ENOSPC/for-good",
)
"""None has a cluster, and each fails a call that its step makes whatever the timing."""

EVERY_CLIENT_ON_TICKETINGD = (*CI_CLIENT_CASES, "identity/*", "mixed/*", "behaviour/*tls*")
"""The cases in which the pair matters. The Python client runs the others on ticketingd."""
CLUSTER_CASES_IN_PYTHON = (
    *CI_CLUSTER_CASES,
    "cluster/a-frozen-leader",
    "cluster/a-leader-that-loses-the-lead",
    "cluster/a-restricted-secret-on-each-leader",
    "cluster/a-timed-wait-over-a-change-of-leader",
    "cluster/a-wiped-leader-comes-back",
    "cluster/all-killed-at-once",
    "cluster/five-nodes",
    "cluster/leader-cut-from-the-others",
    "cluster/leader-on-a-full-disk",
    "cluster/one-semaphore-over-kills",
    "cluster/only-a-follower-is-reachable",
    "cluster/rolling-restart",
    "cluster/tls-everywhere",
    "cluster/version-3-*",
)
"""At least one from each file of cases, and all that ticketingd can't run."""
MIXED_CLUSTER_CASES = {
    "native": (
        "cluster/a-frozen-leader",
        "cluster/a-wait-that-ends-while-held-back",
        "cluster/killed-at-random-moments",
        "cluster/references-over-a-kill",
    ),
    "python": (
        "cluster/a-leader-that-loses-the-lead",
        "cluster/clients-cut-from-the-leader",
        "cluster/leases-after-a-change-of-the-lead",
        "cluster/shared-counter-over-kills",
    ),
}
"""The cases for a cluster of both servers, by the kind of node that leads first."""
