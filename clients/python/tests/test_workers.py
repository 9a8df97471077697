"""Tests what a program can pass to a worker process, and to a log in JSON."""

import json
import multiprocessing
import pickle
from concurrent.futures import ProcessPoolExecutor
from operator import methodcaller

import pytest
import ticketing.sync
from ticketing import LostReason, events
from ticketing.testing import FakeSyncClient
from ticketing_server.testing import ServerThread, make_certificates
from waiting import LONG


def test_a_pickled_ticket_says_what_to_pass_instead(server):
    with ticketing.sync.connect(server.url) as real:
        for client in (real, FakeSyncClient()):
            with client.acquire("k") as ticket, pytest.raises(TypeError, match=r"ticket\.token"):
                pickle.dumps(ticket)


def test_a_client_with_tls_files_reaches_a_process_pool(tmp_path):
    files = make_certificates(tmp_path)
    with ServerThread(tls_cert=str(files.server_cert), tls_key=str(files.server_key)) as server:
        url, tls = f"ticketings://localhost:{server.address[1]}", ticketing.TlsOptions(files.ca)
        with (
            ticketing.sync.connect(url, tls=tls) as client,
            client.acquire("k"),
            ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool,
        ):
            assert pool.submit(methodcaller("try_acquire", "k"), client).result(LONG) is None


def test_an_event_as_json_keeps_its_kind_and_its_token():
    lost = events.Lost(("é", b"a\xff"), 2**60 + 1, LostReason.OPERATOR)
    assert json.loads(json.dumps(lost.as_json())) == {
        "kind": "lost",
        "keys": ["é", "a\\xff"],
        "token": "1152921504606846977",
        "reason": "operator",
    }
    gone = events.Disconnected("a:1", "reset").as_json()
    assert gone == {"kind": "disconnected", "address": "a:1", "reason": "reset"}
