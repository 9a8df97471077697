"""Proves that the driver of the two-instance tests can pass and can fail."""

import sys
from pathlib import Path

import pytest
from pair import check_pair, faults_in

APPLICATION = """
import os, sys, time, ticketing.sync

def record(word, token):
    with open(os.environ["JOB_LOG"], "a") as log:
        log.write(f"{word} {os.getpid()} {token}\\n")

with ticketing.sync.connect() as client:
    while True:
        try:
            with client.acquire(os.path.expandvars(sys.argv[1]), lease=2) as ticket:
                record("start", ticket.token)
                time.sleep(0.1)
                record("end", ticket.token)
        except ticketing.LostError:
            pass
"""


@pytest.mark.parametrize(
    ("log", "killed", "fault"),
    [
        ("start 1 5,end 1 5,start 2 6,end 2 6,start 1 7", (), ""),
        ("start 1 5,end 1 5,start 1 5,end 1 5", (), ""),
        ("start 1 5,start 2 6,end 2 6", (1,), ""),
        ("start 1 5,start 2 6,end 1 5,end 2 6", (), "while 1 was running"),
        ("start 1 5,start 2 6,end 2 6", (2,), "while 1 was running"),
        ("start 1 5,start 1 6", (), "while 1 was running"),
        ("start 1 5,start 2 6,end 2 6,start 1 7", (1,), "went on"),
        ("start 1 5,end 1 5,start 2 5", (), "not higher"),
        ("start 1 5,end 1 5,start 1 4", (), "not higher"),
        ("start 1 5,end 1 6", (), "doesn't end"),
        ("start 1 0", (), "is not"),
        ("start 1 None", (), "is not"),
    ],
)
def test_faults_are_found_in_the_log_of_two_instances(
    log: str, killed: tuple[int, ...], fault: str
) -> None:
    found = next(faults_in(log.split(","), killed), "")
    assert fault in found
    assert bool(found) == bool(fault)


def test_instances_that_share_a_key_pass(tmp_path: Path) -> None:
    check_pair([sys.executable, "-c", APPLICATION, "job"], tmp_path)


def test_instances_with_a_key_each_fail(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=r"was running it|not higher"):
        check_pair([sys.executable, "-c", APPLICATION, "job-$INSTANCE"], tmp_path)
