"""Follows the manual with three machines: a new cluster, and its bad days."""

import re

from manual import (
    Client,
    blocks,
    choose_grace_and_token,
    edit,
    first_lock,
    install_package,
    on_each,
    wait_until_ready,
)

from tools.machines.machine import Machine
from tools.machines.network import ClientHost

SECRETS, START = "cluster.md#make-the-secrets", "cluster.md#start-the-nodes"
CHECK = "cluster.md#check-the-cluster"


def leader_among(machines: list[Machine], client: Client) -> Machine:
    (host,) = re.findall(r"(?m)^.*?(\w\.example):5225 .* leader ", client.check())
    return next(machine for machine in machines if str(machine) == host)


def test_a_new_cluster_survives_a_reboot_a_power_cut_and_a_restore_onto_a_mounted_disk(
    machines: list[Machine], client_host: ClientHost
) -> None:
    a, b, c = machines
    a.run("compgen -c | grep -E '^(python|cargo|rustc|cc$)'", code=1)
    on_each(machines, install_package)
    a.run(*blocks(SECRETS))
    a.send("secrets", b, c)
    a.send("secrets/secret secrets/ca.pem", client_host)
    (start,) = blocks(START)
    on_each(machines, lambda machine: edit(machine, slot=machines.index(machine)))
    on_each(machines, lambda machine: machine.run(start))
    # On a fast computer, the power cut comes before the kernel has written the copied secrets.
    on_each(machines, lambda machine: machine.run("sync"))
    wait_until_ready(*machines)
    checked = first_lock(client_host, CHECK)
    assert (checked.count(" leader "), checked.count(" follower ")) == (1, 2)
    # With the editor and the client's check, a node takes five commands.
    assert len((blocks("install.md#on-each-machine")[1] + start).splitlines()) == 3

    client = Client.of(client_host, CHECK)
    tokens = [client.take("first")]
    leader = leader_among(machines, client)
    tokens.append(client.take("second"))
    leader.cut_power()
    client.expect_held("second")
    tokens.append(client.take("third"))
    # Both boot at once, so the cluster also has to come back from a single running node.
    other = next(machine for machine in machines if machine is not leader)
    on_each([leader, other], lambda it: it.power_on() if it is leader else it.reboot())
    wait_until_ready(*machines)
    tokens.append(client.take("fourth"))

    a.run(*blocks("backup.md#take-a-backup"))
    stop, restore, start = blocks("disasters.md#restore-a-backup")
    (find,) = blocks("disasters.md#find-the-data-directory")
    on_each(machines, lambda machine: machine.run(find + stop))
    a.run(*blocks("nodes.md#use-another-data-directory"))
    edit(a, data_dir="/srv/locks")
    a.run("mkfs.ext4 -q /dev/vdb; mount /dev/vdb /srv/locks")
    assert "restored: 4 tickets" in a.run(find + choose_grace_and_token(tokens[-1]) + restore)
    on_each([b, c], lambda machine: machine.run(start))
    tokens.append(client.take("fifth"))
    assert tokens == sorted(set(tokens))
    for key in ("first", "second", "third", "fourth"):
        client.expect_held(key)
    assert a.run("findmnt -no SOURCE --target /srv/locks/identity") == "/dev/vdb"
