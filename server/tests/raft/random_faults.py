"""Runs a simulated cluster of Raft cores through the faults that a seed selects."""

from ticketing_server.raft.timing import MS

from tests.raft.raft_network import Network, Violation

SEEDS = 200
BATCH_OF_SEEDS = 40
SLICE_MAX_MS = 120
SLICES = 70
PAUSES_MS = (100, 250, 380, 700, 1500)


def inject_fault(net: Network) -> None:
    """Inject one random fault, targeting the leader about half the time."""
    random = net.random
    leader = net.leader()
    victim = random.choice(list(net.disks))
    if leader is not None and random.random() < 0.5:
        victim = leader.node_id
    down = [node for node in net.disks if node not in net.nodes]
    others = [node for node in net.disks if node != victim]
    chance = random.random()
    if chance < 0.10:
        if victim in net.nodes and len(down) < (len(net.disks) + 1) // 2:
            net.crash(victim)
    elif chance < 0.25:
        if down:
            net.start(random.choice(down))
    elif chance < 0.40:
        # Cut the victim off from some or all of its peers, in one or both directions.
        for other in random.sample(others, random.randint(1, len(others))):
            net.cut.add((victim, other))
            if random.random() < 0.6:
                net.cut.add((other, victim))
    elif chance < 0.55:
        net.cut.clear()
    elif chance < 0.62:
        if victim in net.nodes:
            net.compact(victim)
    elif chance < 0.66:
        net.loss, net.double = random.choice([(0.0, 0.0), (0.1, 0.3), (0.3, 0.3)])
    elif chance < 0.70:
        net.delay_ns = random.choice([2, 10, 80]) * MS
    elif chance < 0.74:
        net.sync_ns = random.choice([1, 5, 60]) * MS
    elif chance < 0.80:
        net.paused[victim] = net.now_ns + random.choice(PAUSES_MS) * MS
    elif chance < 0.84 and leader is not None and not net.is_paused(leader.node_id):
        if leader.transfer(net.now_ns):
            net.count("transfer")
        net.settle(leader.node_id)


def run_seed(seed: int) -> Network:
    """Inject random faults, then clear them and check that the cluster makes progress."""
    net = Network(seed, size=3 if seed % 3 else 5)
    number = 0
    replaced = False
    net.run(net.random.randrange(400, 700) * MS)
    for _ in range(SLICES):
        for _ in range(net.random.randrange(4)):
            number += 1
            net.propose(b"command %d" % number)
            net.run(net.random.randrange(4) * MS)
        inject_fault(net)
        down = [node for node in net.disks if node not in net.nodes]
        if down and not replaced and seed % 4 == 0:
            net.replace(down[0], down[0] + 10)
            replaced = True
        net.request_joins()
        net.run(net.random.randrange(SLICE_MAX_MS) * MS)
    net.heal()
    for _ in range(60):
        net.run(100 * MS)
        net.request_joins()
        if net.is_settled():
            return net
    raise Violation(f"seed {seed}: not settled 6 s after all faults ended: {net.describe()}")
