"""Renders the Helm chart, and sets up the servers it defines so they can run locally.

After a change to the chart, `PYTHONPATH=. python deploy/tests/manifests.py` updates
deploy/kubernetes.yaml.
"""

import json
import re
import shutil
import subprocess
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import yaml
from containers import DEPLOY, Container, image_command, image_environment

CHART = DEPLOY / "helm"
MANIFEST = DEPLOY / "kubernetes.yaml"
REQUIRED = (
    "--set=image.repository=ticketingd",
    "--set=secrets.existing=ticketing-secrets",
    "--set=tls.allowPlaintext=true",
)
"""The fewest values with which the chart renders. Later options override them."""
WRITABLE = "/var/lib/ticketing"
SOCKETS = "/run/ticketing"
type Document = dict[str, Any]


def helm(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Run `helm`, or skip the test if it isn't installed."""
    if shutil.which("helm") is None:
        pytest.skip("helm is missing, which `./nox -s toolchains` installs")
    return subprocess.run(["helm", *arguments], capture_output=True, text=True, check=False)


def render(release: str, namespace: str, *options: str) -> str:
    """Return the manifests that the chart creates for a release."""
    done = helm("template", release, str(CHART), "--namespace", namespace, *options)
    assert done.returncode == 0, done.stderr
    return done.stdout


def current_manifest() -> str:
    """Return the instructions at the top of the manifest, followed by the chart's output."""
    values = "tls.existing=ticketing-tls,tls.allowPlaintext=false,resources.limits.memory=1Gi"
    text = render("ticketing", "ticketing", *REQUIRED, "--set", values)
    instructions = MANIFEST.read_text().partition("\n---\n")[0]
    return instructions + "\n" + re.sub(r"^# Source: .*\n", "", text, flags=re.MULTILINE)


def parse(manifests: str) -> list[Document]:
    """Return the documents in a manifest."""
    return [document for document in yaml.safe_load_all(manifests) if document]


def of_kind(kind: str, documents: Sequence[Document]) -> list[Document]:
    """Return the manifest documents with the given Kubernetes `kind`."""
    return [document for document in documents if document["kind"] == kind]


def rendered(*values: str, release: str = "ticketing", namespace: str = "prod") -> list[Document]:
    """Return the chart's documents for the required values, and these."""
    return parse(render(release, namespace, *REQUIRED, *(f"--set={each}" for each in values)))


def spec_of(documents: Sequence[Document]) -> Document:
    """Return the spec of the StatefulSet."""
    (stateful,) = of_kind("StatefulSet", documents)
    return dict(stateful["spec"])


def variables_of(documents: Sequence[Document]) -> dict[str, str]:
    """Return the environment of the servers."""
    (container,) = spec_of(documents)["template"]["spec"]["containers"]
    found = {each["name"]: each.get("value") for each in container["env"]}
    assert len(found) == len(container["env"]), "Kubernetes refuses duplicate variables"
    return found


def nodes_of(
    documents: Sequence[Document],
    addresses: Sequence[str],
    secrets: Mapping[str, Path],
    folder: Path,
    image: str | None = None,
) -> list[Container]:
    """Return a StatefulSet's servers. `secrets` maps secret names to directories.

    `image` says which image the pods get, if their own name for it doesn't.
    """
    (stateful,) = of_kind("StatefulSet", documents)
    name, namespace = stateful["metadata"]["name"], stateful["metadata"]["namespace"]
    spec = stateful["spec"]
    assert spec["replicas"] == len(addresses)
    pod = spec["template"]["spec"]
    (container,) = pod["containers"]
    image = image or Path(container["image"]).name.partition(":")[0]
    replaced = {
        f"{name}-{slot}.{spec['serviceName']}.{namespace}.svc": address
        for slot, address in enumerate(addresses)
    }
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    on_data = [mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] == "data"]
    assert on_data == [WRITABLE, SOCKETS]
    del mounts["data"]
    for volume in pod["volumes"]:
        replaced[mounts.pop(volume["name"])] = str(secrets[volume["secret"]["secretName"]])
    assert not mounts
    nodes = []
    for slot, address in enumerate(addresses):
        (folder / str(slot)).mkdir(exist_ok=True)
        fields = {"metadata.labels['apps.kubernetes.io/pod-index']": str(slot)}
        given = {
            each["name"]: each["value"]
            if "value" in each
            else fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            for each in container["env"]
        }
        nodes.append(
            Container(
                name=str(slot),
                address=address,
                command=container.get("command", image_command(image)),
                environment=image_environment(image) | given,
                replaced=replaced | dict.fromkeys(on_data, str(folder / str(slot))),
                log=folder / f"{slot}.log",
            )
        )
    return nodes


def probes_of(documents: Sequence[Document]) -> dict[str, str]:
    """Return the path of each probe. All probes use the HTTP port."""
    (stateful,) = of_kind("StatefulSet", documents)
    (container,) = stateful["spec"]["template"]["spec"]["containers"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    probes = {name: container[name]["httpGet"] for name in container if name.endswith("Probe")}
    assert {ports[probe["port"]] for probe in probes.values()} == {Container.http_port}
    return {name: probe["path"] for name, probe in probes.items()}


def _kinds(version: str, *kinds: str) -> Document:
    """Build a Kubernetes discovery response for the given API version and resource kinds."""
    resources = [
        {"name": f"{kind.lower()}s", "namespaced": True, "kind": kind, "verbs": ["get"]}
        for kind in kinds
    ]
    return {"kind": "APIResourceList", "groupVersion": version, "resources": resources}


@contextmanager
def api_server(*documents: Document) -> Iterator[tuple[str, ...]]:
    """Run a fake Kubernetes API server with these objects, and yield Helm's flags for it."""
    groups = [
        {"name": name, "versions": [{"groupVersion": f"{name}/v1", "version": "v1"}]}
        for name in ("apps", "policy")
    ]
    answers: dict[str, Document] = {
        "/version": {"major": "1", "minor": "35", "gitVersion": "v1.35.0"},
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/api/v1": _kinds("v1", "Secret", "Service", "Pod"),
        "/apis": {"kind": "APIGroupList", "apiVersion": "v1", "groups": groups},
        "/apis/apps/v1": _kinds("apps/v1", "StatefulSet"),
        "/apis/policy/v1": _kinds("policy/v1", "PodDisruptionBudget"),
    }
    for document in documents:
        metadata, version = document["metadata"], document["apiVersion"]
        # Helm adds this metadata to the resources that it creates.
        labels = metadata.setdefault("labels", {})
        labels["app.kubernetes.io/managed-by"] = "Helm"
        metadata.setdefault("annotations", {}).update(
            {
                "meta.helm.sh/release-name": labels.get("app.kubernetes.io/instance", ""),
                "meta.helm.sh/release-namespace": metadata["namespace"],
            }
        )
        root = f"/{'api' if version == 'v1' else 'apis'}/{version}/namespaces"
        kinds = f"{document['kind'].lower()}s"
        answers[f"{root}/{metadata['namespace']}/{kinds}/{metadata['name']}"] = document

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            path = self.path.partition("?")[0]
            missing = {"kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404}
            body = json.dumps(answers.get(path, missing)).encode()
            self.send_response(200 if path in answers else 404)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *arguments: object) -> None:
            """Suppress request logging."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            url = f"http://127.0.0.1:{server.server_port}"
            yield "--dry-run=server", "--disable-openapi-validation", "--kube-apiserver", url
        finally:
            server.shutdown()
            thread.join()


if __name__ == "__main__":
    MANIFEST.write_text(current_manifest())
