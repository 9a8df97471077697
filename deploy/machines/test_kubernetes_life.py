"""Follows kubernetes.md on real kubelets, while a client uses locks.

A new cluster takes minutes, so each test takes one through several events.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import ExitStack

import pytest
from chart import KUBECTL, SLOTS, Release, lock_user, steps, with_values
from manual import choose_grace_and_token, steps_in

from tools.builds.released import LAST, V1_0_0
from tools.machines.control_plane import control_plane, volume_of
from tools.machines.images import released_image, ticketingd_image
from tools.machines.kubelets import with_kubelet
from tools.machines.machine import eventually, resumed
from tools.machines.network import ADDRESSES, ClientHost
from tools.release.version import current


@pytest.fixture
def old_images() -> Sequence[str]:
    """The releases whose images the machines have beside today's."""
    return []


@pytest.fixture
def release(
    client_host: ClientHost, old_images: Sequence[str], request: pytest.FixtureRequest
) -> Iterator[Release]:
    """The parameter says for how many seconds DNS keeps an address. kubeadm's default is 30."""
    archives = [ticketingd_image(), *map(released_image, old_images)]
    states = {name: with_kubelet(client_host, name) for name in ADDRESSES}
    with ExitStack() as stack:
        plane = stack.enter_context(control_plane(client_host))
        machines = [stack.enter_context(resumed(client_host, *state)) for state in states.items()]
        made = Release(plane, machines, archives, getattr(request, "param", 30))
        yield made
        made.show()


def upgrade(release: Release, tag: str, unready_s: int = 40) -> None:
    command = steps("upgrades")[0]
    release.plane.run(
        with_values(command, f"image.tag={tag}", "secrets.existing=ticketing-secrets")
    )
    release.settle()
    for pod in release.pods():
        (container,) = pod["spec"]["containers"]
        assert container["image"] == f"ticketingd:{tag}"
        probe = container["readinessProbe"]
        assert probe["httpGet"]["path"].endswith(f"wait_for_peers_s={unready_s}")
        assert probe["initialDelaySeconds"] == unready_s


def change_secrets(release: Release) -> None:
    prepare, rounds, look = steps("change-a-secret")
    save, define = prepare.split("store()")
    enter = save.splitlines()[0]
    plane, keys = release.plane, ("clients", "nodes")

    def reloads() -> list[int]:
        log = plane.attempt(look).stdout.decode()
        assert "reload_failed" not in log
        return [len(re.findall(rf"pod/ticketing-{slot}/.* reloaded ", log)) for slot in SLOTS]

    assert plane.attempt(
        f"KEY=clients\n{enter}\nstore(){define}{rounds.splitlines()[0]}"
    ).returncode
    for key in keys:
        plane.run(f"KEY={key}\n{save}")
    before = plane.run(f"{enter}\ncat old-clients")
    for done, line in enumerate(rounds.splitlines(), 1):
        for key in keys:
            plane.run(f"KEY={key}\n{enter}\nstore(){define}{line}")
        eventually(lambda goal=done: min(reloads()) >= goal * len(keys), "all pods have reloaded")
        # The client's file follows the Kubernetes secret, as a mounted one would.
        plane.run(release.fetch_secret)
    refused = f"{release.client.variables}\nTICKETING_SECRET={before} ticketing acquire k"
    assert "secret" in plane.run(refused, code=77)


def lose_volume(release: Release) -> None:
    machine, plane = release.machine_of(1), release.plane
    plane.run(*steps("lost-volumes"))
    # A provisioner would now offer a new disk.
    released = "jsonpath={.status.phase}=Released"
    plane.run(f"kubectl wait pv/{machine.name} --for={released} --timeout 5m")
    eventually(lambda: machine.attempt("findmnt /dev/vdb").returncode, "the disk is unmounted")
    machine.run("wipefs --all /dev/vdb")
    plane.run(f"kubectl delete pv {machine.name}")
    plane.create(volume_of(machine.name))

    def is_placed() -> bool:
        # The scheduler can miss a new volume, and would look again only after five minutes.
        plane.attempt(f"kubectl annotate --overwrite pv {machine.name} nudge=$RANDOM")
        return sum("nodeName" in pod["spec"] for pod in release.pods()) == len(SLOTS)

    eventually(is_placed, "the pod has a machine")
    release.settle()
    assert "new_data_dir" in plane.run(f"{KUBECTL} logs ticketing-1")


# An emulated pod starts so slowly that DNS would forget its old address before the next restart.
@pytest.mark.parametrize("release", [90], indirect=True)
@pytest.mark.parametrize("old_images", [[LAST]])
def test_an_upgrade_from_the_last_release_waits_for_dns(release: Release) -> None:
    release.install_released(LAST, "minReadySeconds=100")
    with lock_user(release, "held") as user:
        upgrade(release, current(), unready_s=100)
        user.expect_no_loss("the new chart and image")


@pytest.mark.parametrize("old_images", [[V1_0_0]])
def test_1_0_0_keeps_its_locks_through_upgrades_and_repairs(release: Release) -> None:
    release.install_released(V1_0_0)
    with lock_user(release, "held") as user:
        upgrade(release, V1_0_0)
        user.expect_no_loss("the new chart with the old image")
        change_secrets(release)
        user.expect_no_loss("changed secrets")
        # The chart of 1.0.0 has made the secrets, and the old ones must not come back.
        upgrade(release, current())
        user.expect_no_loss("the new image")

        machine = release.machine_of(release.leader())
        machine.cut_power()
        user.expect_no_loss("a power cut of the leader's machine")
        machine.power_on()
        release.settle()
        user.expect_no_loss("the machine's return")

        lose_volume(release)
        user.expect_no_loss("a lost volume")


def drain(release: Release, slots: Sequence[int]) -> None:
    """Drain the machines of these slots, each as early as the disruption budget allows."""
    addresses = {pod["status"]["podIP"] for pod in release.pods()}
    for name in [release.machine_of(slot).name for slot in slots]:
        release.plane.run(f"MACHINE={name}\n{steps('draining-machines')[0]}")
    release.settle()
    assert not addresses & {pod["status"]["podIP"] for pod in release.pods()}


def recover_and_restore(release: Release) -> None:
    plane, client = release.plane, release.client
    client.take("before-the-backup")
    plane.run(*steps("administration-and-recovery"))
    token = client.take("after-the-backup")
    stop, dry_run, recover, restore = steps_in("kubernetes-admin.yaml")
    # A terminal goes on after a command that fails.
    stop = f"set +e\n{stop}"
    assert "term" in plane.run(stop + dry_run, code=2)

    recover = choose_grace_and_token(token) + recover
    # The operator chooses slot 0, and forgets to take it out of the loop.
    slip = plane.attempt(stop + recover.replace("on_volume 1", "on_volume 0"))
    assert slip.returncode, slip.stdout
    assert b"recovered:" not in slip.stdout
    assert not release.pods()

    assert "recovered:" in plane.run(stop + recover)
    release.settle()
    token, before = client.take("after-the-recovery"), token
    assert token > before
    client.expect_held("after-the-backup")

    assert "restored:" in plane.run(stop + choose_grace_and_token(token) + restore)
    release.settle()
    assert client.take("after-the-backup") > token
    client.expect_held("before-the-backup")


# An emulated pod starts so slowly that DNS would forget its old address before the next drain.
@pytest.mark.parametrize("release", [90], indirect=True)
def test_a_new_release_is_drained_recovered_and_restored(release: Release) -> None:
    release.install("minReadySeconds=100")
    with lock_user(release, "held") as user:
        for slots in (SLOTS, SLOTS[::-1]):
            release.give_lead(slots[-1])
            drain(release, slots)
            user.expect_no_loss(f"drains in the order {list(slots)}")
    recover_and_restore(release)
    with lock_user(release, "later") as user:
        user.expect_no_loss("after the restore")
