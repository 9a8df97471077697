"""Kubernetes' control plane, DNS and service proxy. They run unemulated, on the client host."""

import json
import os
import secrets
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tools.builds.toolchains import KUBERNETES
from tools.machines.cache import run
from tools.machines.machine import eventually
from tools.machines.network import CLIENT_HOST, ClientHost, Shell

SERVICES = "203.0.113.0/24"
_API = f"https://{CLIENT_HOST}:6443"
# The last rule answers a name that no search domain has completed, as an upstream server would.
_COREFILE = """
.:53 {{
    bind {address}
    kubernetes cluster.local {{
        kubeconfig {kubeconfig} tests
        ttl {kept_s}
    }}
    cache {kept_s}
    template ANY ANY svc {{
        rcode NXDOMAIN
    }}
}}
"""


class ControlPlane(Shell):
    """Its scripts run on the client host, with `kubectl` and `helm` set up for this cluster."""

    def __init__(self, client_host: ClientHost) -> None:
        self.client_host = client_host
        self.folder = client_host.home / "kubernetes"
        """It has each program's log."""
        self.kubeconfig = self.folder / "kubeconfig"
        self._programs: list[subprocess.Popen[bytes]] = []

    def __str__(self) -> str:
        return "kubernetes"

    def command(self, script: str) -> list[str]:
        path = os.pathsep.join(map(str, (self.client_host.home / "bin", KUBERNETES / "bin")))
        variables = f"HOME=$PWD PATH={shlex.quote(path)}:$PATH KUBECONFIG={self.kubeconfig}"
        return self.client_host.command(f"export {variables}\n{script}")

    def create(self, *objects: dict[str, Any]) -> None:
        """Create Kubernetes objects."""
        listed = {"apiVersion": "v1", "kind": "List", "items": objects}
        self.run("kubectl create --filename -", given=json.dumps(listed).encode())

    def _spawn(self, program: str, *words: str | Path) -> None:
        with (self.folder / f"{program}.log").open("wb") as log:
            command = self.client_host.inside(KUBERNETES / "bin" / program, *words)
            null = subprocess.DEVNULL
            self._programs.append(subprocess.Popen(command, stdin=null, stdout=log, stderr=log))

    def start(self, *, has_kubelets: bool) -> None:
        """Start the control plane. Without kubelets, every machine counts as healthy."""
        folder, token = self.folder, secrets.token_hex()
        folder.mkdir()
        key = folder / "accounts.key"
        run("openssl", "genpkey", "-quiet", "-algorithm=RSA", "-out", key)
        (folder / "tokens").write_text(f"{token},admin,1,system:masters\n")
        self.kubeconfig.touch(0o600)
        self.run(
            f"kubectl config set-cluster tests --server {_API} --insecure-skip-tls-verify\n"
            f"kubectl config set-credentials tests --token {token}\n"
            "kubectl config set-context tests --cluster tests --user tests\n"
            "kubectl config use-context tests\n"
            f"ip route add {SERVICES} dev switch"
        )
        self._spawn("etcd", f"--data-dir={folder}/etcd", "--unsafe-no-fsync")
        self._spawn(
            *("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={folder}"),
            *(f"--advertise-address={CLIENT_HOST}", f"--service-cluster-ip-range={SERVICES}"),
            *(f"--token-auth-file={folder}/tokens", f"--service-account-issuer={_API}"),
            *(f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}"),
            "--kubelet-preferred-address-types=InternalIP",
            *([] if has_kubelets else ["--disable-admission-plugins=TaintNodesByCondition"]),
        )
        eventually(lambda: not self.attempt("kubectl get --raw /readyz").returncode, "the API runs")
        alone = (f"--kubeconfig={self.kubeconfig}", "--secure-port=0", "--leader-elect=false")
        self._spawn(
            *("kube-controller-manager", *alone, f"--service-account-private-key-file={key}"),
            *([] if has_kubelets else ["--controllers=*,-node-lifecycle-controller"]),
        )
        self._spawn("kube-scheduler", *alone)

    def serve_names(self, kept_s: int, machine: str) -> None:
        """Let the client host find and reach services, as a pod on that machine does.

        DNS keeps each answer for `kept_s`.
        """
        corefile, resolver = self.folder / "Corefile", self.folder / "resolv.conf"
        corefile.write_text(
            _COREFILE.format(address=CLIENT_HOST, kubeconfig=self.kubeconfig, kept_s=kept_s)
        )
        self._spawn("coredns", "-conf", corefile)
        resolver.write_text(f"nameserver {CLIENT_HOST}\nsearch cluster.local\noptions ndots:5\n")
        self.run(f"mount --bind {resolver} /etc/resolv.conf")
        self._spawn(
            *("kube-proxy", f"--kubeconfig={self.kubeconfig}", "--proxy-mode=nftables"),
            f"--hostname-override={machine}",
            # With these zeros, it changes none of this computer's limits.
            *("--oom-score-adj=0", "--conntrack-max-per-core=0"),
            *("--conntrack-tcp-timeout-established=0", "--conntrack-tcp-timeout-close-wait=0"),
        )

    def stop(self) -> None:
        """Kill all programs."""
        for program in self._programs:
            program.kill()
            program.wait()


@contextmanager
def control_plane(client_host: ClientHost, *, has_kubelets: bool = True) -> Iterator[ControlPlane]:
    """Yield a running control plane, whose default storage class binds local volumes."""
    plane = ControlPlane(client_host)
    try:
        plane.start(has_kubelets=has_kubelets)
        is_default = {"storageclass.kubernetes.io/is-default-class": "true"}
        plane.create(
            {
                "apiVersion": "storage.k8s.io/v1",
                "kind": "StorageClass",
                "metadata": {"name": "local", "annotations": is_default},
                "provisioner": "kubernetes.io/no-provisioner",
                "volumeBindingMode": "WaitForFirstConsumer",
            }
        )
        yield plane
    finally:
        plane.stop()


def volume_of(machine: str) -> dict[str, Any]:
    """Return the object that offers a machine's blank disk as a volume of the same name."""
    is_there = {"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": machine},
        "spec": {
            "storageClassName": "local",
            "capacity": {"storage": "2Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": "/dev/vdb", "fsType": "ext4"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [is_there]}]}},
        },
    }
