"""Tests how the settings for durable mode, clusters and /status are validated."""

from dataclasses import replace
from pathlib import Path

import pytest
from ticketing_server.settings.addresses import Address

from tests.programs.settings.comparing import compares_settings, refusal_of, settings_of
from tests.settings.loading import GOOD_SECRET, corrected

pytestmark = compares_settings

THREE = "127.0.0.1:7000/127.0.0.1:8000,127.0.0.1:7001/127.0.0.1:8001,127.0.0.1:7002/[::1]:8002"
FAR = THREE.replace("127.0.0.1:7002", "10.0.0.3:7002")


@pytest.fixture
def data(tmp_path: Path) -> str:
    return str(tmp_path / "data")


def test_memory_mode_is_chosen_with_off() -> None:
    settings = settings_of(data_dir="off")
    assert (settings.mode, settings.data_dir, settings.cluster) == ("memory", None, None)


def test_a_data_dir_alone_is_durable_mode(data: str) -> None:
    settings = settings_of(data_dir=data, failover_grace="7s")
    assert (settings.mode, settings.data_dir) == ("durable", Path(data))
    assert settings.failover_grace_ms == 7_000
    assert settings.limits.keepalive_s == 5
    assert not Path(data).exists()


def test_a_node_listens_where_the_cluster_says(data: str) -> None:
    settings = settings_of(cluster=THREE, slot="2", data_dir=data)
    assert settings.mode == "cluster"
    assert settings.listen == (Address("::1", 8002),)
    assert settings.limits.keepalive_s == 2
    cluster = settings.cluster
    assert cluster is not None
    assert cluster.slot == 2
    assert cluster.peers == tuple(Address("127.0.0.1", port) for port in (7000, 7001, 7002))
    assert cluster.peer_listen == (Address("127.0.0.1", 7002),)
    assert cluster.clients[2] == Address("::1", 8002)


def test_explicit_addresses_override_those_in_the_cluster_list(data: str) -> None:
    settings = settings_of(
        cluster=THREE,
        slot="0",
        data_dir=data,
        listen="127.0.0.1:9",
        keepalive="3s",
        peer_listen="127.0.0.1:10",
        advertise="localhost:11",
    )
    assert settings.listen == (Address("127.0.0.1", 9),)
    assert settings.limits.keepalive_s == 3
    cluster = settings.cluster
    assert cluster is not None
    assert cluster.peer_listen == (Address("127.0.0.1", 10),)
    assert cluster.clients[0] == Address("localhost", 11)
    assert cluster.clients[1] == Address("127.0.0.1", 8001)


@pytest.mark.parametrize("count", [1, 2, 4, 6])
def test_a_cluster_has_three_or_five_nodes(count: int, data: str) -> None:
    nodes = ",".join(f"127.0.0.1:{7000 + n}/127.0.0.1:{8000 + n}" for n in range(count))
    text = refusal_of(cluster=nodes, slot="0", data_dir=data)
    assert text.startswith(f"--cluster must have 3 or 5 nodes (got {count} in ")


@pytest.mark.parametrize(
    ("cluster", "said"),
    [
        ("127.0.0.1:7000", "must be 3 or 5 nodes as peer_host:port/client_host:port"),
        ("0.0.0.0:1/127.0.0.1:2,127.0.0.1:3/127.0.0.1:4,127.0.0.1:5/127.0.0.1:6", "must be 3 or 5"),
        ("127.0.0.1:0/127.0.0.1:2,127.0.0.1:3/127.0.0.1:4,127.0.0.1:5/127.0.0.1:6", "must be 3"),
        (THREE.replace("7001", "7000"), "is the one of slot 0 for peers and of slot 1"),
        (THREE.replace("8001", "7001"), "of slot 1 for peers and of slot 1 for clients"),
    ],
)
def test_addresses_that_lead_nowhere_or_twice_are_refused(
    cluster: str, said: str, data: str
) -> None:
    assert said in refusal_of(cluster=cluster, slot="0", data_dir=data)


def test_slot_and_cluster_go_together(data: str) -> None:
    text = refusal_of(cluster=THREE, data_dir=data)
    assert "--cluster also needs --slot, this node's position in it, from 0 to 2" in text
    assert corrected(text)[1]["slot"] == ["0"]
    text = refusal_of(cluster=THREE, slot="3", data_dir=data)
    assert "--slot must be 0 to 2, because --cluster has 3 nodes (got 3)" in text
    assert "--slot must be a whole number from 0 to 4 (got '5')" in refusal_of(slot="5")
    assert "TICKETING_CLUSTER also needs --data-dir" in refusal_of(
        {"TICKETING_CLUSTER": THREE}, slot="1"
    )


@pytest.mark.parametrize(
    "given",
    [
        {"slot": "1"},
        {"peer_listen": "127.0.0.1:7000"},
        {"advertise": "127.0.0.1:7000"},
        {"cluster_secret_file": "x"},
        {"peer_tls_ca": "x"},
    ],
)
def test_what_has_no_effect_without_a_cluster_is_refused(given: dict[str, str], data: str) -> None:
    text = refusal_of(data_dir=data, **given)
    assert "has no effect without --cluster" in text
    settings_of(**{k.replace("-", "_"): v for k, v in corrected(text)[1].items()})


def test_nodes_beyond_loopback_need_a_secret_of_their_own(data: str, tmp_path: Path) -> None:
    plain = {"TICKETING_ALLOW_PLAINTEXT": "on"}
    secret = {"TICKETING_SECRET": GOOD_SECRET, **plain}
    text = refusal_of(secret, cluster=FAR, slot="0", data_dir=data)
    assert "because other machines may reach the peer address 10.0.0.3:7002" in text
    assert "cluster-secret-file" in corrected(text)[1]
    both = {**secret, "TICKETING_CLUSTER_SECRET": GOOD_SECRET[::-1]}
    cluster = settings_of(both, cluster=FAR, slot="0", data_dir=data).cluster
    assert cluster is not None
    assert [s.value for s in cluster.secrets] == [GOOD_SECRET[::-1].encode()]
    path = tmp_path / "cluster.secret"
    path.write_text("one short\n")
    path.chmod(0o604)
    settings = settings_of(
        plain, cluster=FAR, slot="0", data_dir=data, cluster_secret_file=str(path)
    )
    assert "cluster secrets: the secret 'line-1' is shorter than 16 bytes" in str(settings.warnings)
    assert f"every user of this machine can read or write {path}" in settings.warnings
    assert settings.cluster is not None
    assert settings.cluster.secret_file == path


def test_peer_tls_takes_three_files(data: str) -> None:
    text = refusal_of(cluster=THREE, slot="0", data_dir=data, peer_tls_cert="a")
    assert "together; missing: --peer-tls-key, --peer-tls-ca" in text
    settings = settings_of(
        cluster=THREE,
        slot="0",
        data_dir=data,
        peer_tls_cert="a",
        peer_tls_key="b",
        peer_tls_ca="c",
    )
    assert settings.cluster is not None
    assert settings.cluster.tls is not None
    assert settings.cluster.tls.ca_flag == "--peer-tls-ca"


def test_a_data_dir_is_a_folder_or_can_be_made(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_text("")
    assert "which is not a directory" in refusal_of(data_dir=str(file))
    assert "whose parent does not exist" in refusal_of(data_dir=str(tmp_path / "a" / "b"))
    assert settings_of(data_dir=str(tmp_path)).data_dir == tmp_path


def test_only_a_grace_that_would_have_no_effect_is_refused(data: str) -> None:
    assert "no effect without a data directory" in refusal_of(data_dir="off", failover_grace="5s")
    assert settings_of(data_dir=data, restart_grace="30s").limits.restart_grace_ms == 30_000


@pytest.mark.parametrize(
    ("form", "encoding"),
    [
        ("{}\r\n", "utf-8-sig"),
        ("# for the console\n\n {} \n", "utf-8"),
        ("default:exact {}", "utf-8"),
    ],
)
def test_a_token_file_reads_like_the_clean_one(form: str, encoding: str, tmp_path: Path) -> None:
    path = tmp_path / "token"
    path.write_bytes(form.format(GOOD_SECRET).encode(encoding))
    path.chmod(0o600)
    settings = settings_of(http_token_file=str(path))
    assert replace(settings, http_token_file=None) == replace(settings_of(), http_token=GOOD_SECRET)


@pytest.mark.parametrize(
    ("form", "cause"),
    [
        ('"{}"', "line 1: the secret is in quotes"),
        ("{} # prod", "line 1: it seems to end with a comment"),
        ("TOKEN={}", "line 1: it looks like the assignment"),
        ("{0}\n{0}", "line 2: the file must contain only one token"),
    ],
)
def test_a_token_that_could_mean_two_is_refused(form: str, cause: str, tmp_path: Path) -> None:
    path = tmp_path / "token"
    path.write_text(form.format(GOOD_SECRET))
    message = refusal_of(http_token_file=str(path))
    assert cause in message
    assert GOOD_SECRET not in message


@pytest.mark.parametrize("text", ["", "short", "two words of a sentence", "x" * 1_025])
def test_an_invalid_token_file_is_refused(text: str, tmp_path: Path) -> None:
    (path := tmp_path / "token").write_text(text)
    assert "one token" in refusal_of(http_token_file=str(path))
