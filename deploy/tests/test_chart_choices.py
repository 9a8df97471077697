"""Tests the choices that the chart demands, its safe defaults, and its use as a dependency."""

import shutil
from pathlib import Path

import pytest
import yaml
from manifests import (
    CHART,
    MANIFEST,
    REQUIRED,
    api_server,
    helm,
    of_kind,
    parse,
    render,
    rendered,
    spec_of,
    variables_of,
)

SOCKET = "unix:/run/ticketing/admin.sock"
TCP_ADMIN = "settings.TICKETING_ADMIN_LISTEN=127.0.0.1:5229"
HINTS = {
    "image.repository": "--set image.repository=YOUR-REGISTRY/ticketingd",
    "secrets.existing": "--set secrets.existing=ticketing-secrets",
    "tls.allowPlaintext": "--set tls.allowPlaintext=true",
}


def refusal(*options: str) -> str:
    done = helm("template", "ticketing", str(CHART), "--namespace", "prod", *options)
    assert done.returncode != 0
    return done.stderr


@pytest.mark.parametrize("name", HINTS)
def test_a_missing_choice_is_refused_with_what_to_set(name: str) -> None:
    text = refusal(*(option for option in REQUIRED if name not in option))
    assert [hint for hint in HINTS.values() if hint in text] == [HINTS[name]]


def test_one_refusal_lists_everything_to_set() -> None:
    text = refusal("--set", TCP_ADMIN)
    for hint in (*HINTS.values(), f"--set settings.TICKETING_ADMIN_LISTEN={SOCKET}"):
        assert hint in text


def test_a_running_release_is_told_what_keeps_it_as_it_is() -> None:
    running = rendered("image.repository=a.example:5000/ticketing-server", "secrets.existing=ours")
    with api_server(*running) as flags:
        text = refusal(*flags)
    assert "--set image.repository=a.example:5000/ticketing-server\n" in text
    assert "--set secrets.existing=ours\n" in text
    assert "--set tls.allowPlaintext=true" in text


def test_no_revision_of_a_release_holds_a_secret() -> None:
    assert "kind: Secret" not in "".join(path.read_text() for path in CHART.glob("templates/*"))
    assert rendered() == rendered()


@pytest.mark.parametrize("source", ["tls.existing=ours", "tls.issuer.name=our-ca"])
def test_plain_text_is_allowed_only_by_choice(source: str) -> None:
    assert variables_of(rendered())["TICKETING_ALLOW_PLAINTEXT"] == "on"
    # `--reuse-values` leaves the value out if the release lacks it.
    for value in ("false", "null"):
        found = variables_of(rendered(source, f"tls.allowPlaintext={value}"))
        assert "TICKETING_ALLOW_PLAINTEXT" not in found
        assert {"TICKETING_TLS_CERT", "TICKETING_PEER_TLS_CERT"} <= found.keys()


def test_the_statefulset_leaves_the_wait_to_the_readiness_probe() -> None:
    """Kubernetes 1.37 replaces together all pods that are younger than `minReadySeconds`."""
    assert "minReadySeconds" not in spec_of(rendered("minReadySeconds=100"))
    assert "minReadySeconds" not in spec_of(parse(MANIFEST.read_text()))


def test_a_new_cluster_waits_by_default() -> None:
    for documents in (
        parse(render("locks", "prod", *REQUIRED)),
        rendered("restartGrace="),
        parse(MANIFEST.read_text()),
    ):
        assert variables_of(documents)["TICKETING_RESTART_GRACE"] == "30s"


def test_the_admin_socket_is_on_a_volume_that_does_not_block_a_drain() -> None:
    documents = rendered()
    assert variables_of(documents)["TICKETING_ADMIN_LISTEN"] == SOCKET
    pod = spec_of(documents)["template"]["spec"]
    assert {"name": "data", "mountPath": "/run/ticketing"} in pod["containers"][0]["volumeMounts"]
    assert not [volume for volume in pod["volumes"] if "emptyDir" in volume]


@pytest.mark.parametrize("listen", ["127.0.0.1:5229", rf"{SOCKET}\,127.0.0.1:5229"])
def test_an_admin_port_needs_a_secret_or_certificates(listen: str) -> None:
    value = f"settings.TICKETING_ADMIN_LISTEN={listen}"
    assert "settings.TICKETING_ADMIN_SECRET_FILE" in refusal(*REQUIRED, "--set", value)
    for guard in ("SECRET", "SECRET_FILE", "TLS_CLIENT_CA"):
        found = variables_of(rendered(value, f"settings.TICKETING_ADMIN_{guard}=x"))
        assert found["TICKETING_ADMIN_LISTEN"].endswith("127.0.0.1:5229")


@pytest.mark.parametrize("listen", ["off", "unix:/var/lib/ticketing/a.sock"])
def test_admin_commands_without_a_port_need_no_secret(listen: str) -> None:
    found = variables_of(rendered(f"settings.TICKETING_ADMIN_LISTEN={listen}"))
    assert found["TICKETING_ADMIN_LISTEN"] == listen


@pytest.mark.parametrize(("is_enabled", "names"), [(True, ["shop-ticketing"]), (False, [])])
def test_a_parent_chart_switches_the_chart_on_and_off(
    is_enabled: bool, names: list[str], tmp_path: Path
) -> None:
    shutil.copytree(CHART, tmp_path / "charts/ticketing")
    dependency = {"name": "ticketing", "version": "*", "condition": "ticketing.enabled"}
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}
    (tmp_path / "Chart.yaml").write_text(yaml.safe_dump(parent))
    (tmp_path / "values.yaml").write_text(yaml.safe_dump({"ticketing": {"enabled": is_enabled}}))
    options = [option.replace("--set=", "--set=ticketing.") for option in REQUIRED if is_enabled]
    done = helm("template", "shop", str(tmp_path), *options)
    assert done.returncode == 0, done.stderr
    assert [it["metadata"]["name"] for it in of_kind("StatefulSet", parse(done.stdout))] == names


def test_a_switch_that_no_parent_reads_is_refused() -> None:
    assert "condition: ticketing.enabled" in refusal(*REQUIRED, "--set", "enabled=false")
