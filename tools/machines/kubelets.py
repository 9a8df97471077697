"""Turns the machines into Kubernetes workers, with real kubelets and containerd."""

import json
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tools.builds.toolchains import KUBERNETES
from tools.machines.cache import cached, run
from tools.machines.control_plane import ControlPlane, volume_of
from tools.machines.images import PAUSE, pause_image
from tools.machines.machine import Machine, machine_in, new_debian
from tools.machines.network import ADDRESSES, CLIENT_HOST, WAIT_S, ClientHost

PODS = {name: f"198.51.100.{64 * number}/26" for number, name in enumerate(ADDRESSES)}
"""Each machine's addresses for pods. A new pod gets the next one."""
_KUBELET = KUBERNETES / "bin" / "kubelet"
_IMPORT = "ctr --namespace k8s.io images import -; sync"
_CONTAINERD = f"""
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
cni.bin_dir = "/usr/lib/cni"
containerd.runtimes.runc.runtime_type = "io.containerd.runc.v2"
containerd.runtimes.runc.options.SystemdCgroup = true
"""
_SETTINGS = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "cgroupDriver": "systemd",
    "clusterDNS": [CLIENT_HOST],
    "clusterDomain": "cluster.local",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "localStorageCapacityIsolation": False,
    # A changed secret would otherwise take a minute to reach a pod.
    "syncFrequency": "20s",
}
# Collecting the containers' statistics costs an emulated machine much of its time.
_UNIT = """
[Service]
ExecStart=kubelet --config /etc/kubelet.json --kubeconfig /etc/kubeconfig --housekeeping-interval 5m
Restart=always
[Install]
WantedBy=multi-user.target
"""


def _files(name: str) -> dict[str, str]:
    addresses = {"type": "host-local", "subnet": PODS[name], "routes": [{"dst": "0.0.0.0/0"}]}
    network = {
        "cniVersion": "1.0.0",
        "name": "pods",
        "plugins": [{"type": "ptp", "ipam": addresses}],
    }
    routes = (
        f"[Route]\nDestination={PODS[it]}\nGateway={ADDRESSES[it]}\n" for it in PODS if it != name
    )
    return {
        "/etc/containerd/config.toml": _CONTAINERD,
        "/etc/cni/net.d/pods.conflist": json.dumps(network),
        "/etc/kubelet.json": json.dumps(_SETTINGS),
        "/etc/systemd/system/kubelet.service": _UNIT,
        f"/etc/systemd/network/{name}.network.d/pods.conf": "".join(routes),
        "/etc/sysctl.d/pods.conf": "net.ipv4.ip_forward = 1\n",
    }


def with_kubelet(client_host: ClientHost, name: str) -> Path:
    """Return the saved state of a machine with containerd, and a kubelet that isn't started yet."""
    debian, pause, files = new_debian(client_host, name), pause_image(), _files(name)

    def make(folder: Path) -> None:
        with machine_in(client_host, name, folder) as machine:
            machine.resume(debian)
            for path, text in files.items():
                machine.run(f"install -D -m 644 /dev/stdin {path}", given=text.encode())
            machine.run("install /dev/stdin /usr/local/bin/kubelet", given=_KUBELET.read_bytes())
            machine.run("sysctl --quiet --system; networkctl reload")
            machine.run("systemctl enable --now containerd")
            machine.run(_IMPORT, given=pause.read_bytes())
            machine.save()

    inputs = [str(debian), str(pause), repr(files), run(_KUBELET, "--version")]
    return cached(f"machine-kubelet-{name}", inputs, make)


def join(plane: ControlPlane, machines: Sequence[Machine], images: Sequence[Path]) -> None:
    """Load the images onto the machines, and add these to the cluster with one volume each."""

    def prepare(machine: Machine) -> None:
        for image in images:
            machine.run(_IMPORT, given=image.read_bytes())
        start = "cat > /etc/kubeconfig; systemctl enable --now kubelet; sync"
        machine.run(start, given=plane.kubeconfig.read_bytes())
        plane.run(f"ip route add {PODS[machine.name]} via {ADDRESSES[machine.name]}")
        plane.create(volume_of(machine.name))

    with ThreadPoolExecutor() as pool:
        list(pool.map(prepare, machines))
    for machine in machines:
        for state in ("create", "condition=Ready"):
            plane.run(f"kubectl wait --for={state} node/{machine.name} --timeout {WAIT_S:.0f}s")
