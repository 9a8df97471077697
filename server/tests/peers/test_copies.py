"""Tests the rule that tells a copied node from one that has restarted."""

import pytest
from ticketing_server.peers.copies import Copies
from ticketing_server.peers.handshake import CONTROL, Hello


def verdicts(*answers: tuple[str, int, int]) -> list[bool]:
    """Each answer is a process, when it was asked, and when its answer arrived.

    A process's letter is its node id, and its digit is its run.
    """
    copies = Copies()
    return [
        copies.answered(
            Hello(
                channel=CONTROL,
                pair=0,
                nonce=b"",
                node_id=ord(name[0]),
                run=int(name[1:]),
                slot=0,
                slots=3,
                is_empty=False,
                cluster_id=b"",
                client_address=b"",
                table_versions=(1, 1),
            ),
            asked_ns,
            now_ns,
        )
        for name, asked_ns, now_ns in answers
    ]


def test_a_process_that_answers_after_its_rival_proves_a_copy() -> None:
    assert verdicts(("a1", 0, 1), ("a2", 2, 3), ("a1", 4, 5)) == [False, False, True]


def test_every_later_process_of_that_node_is_stopped_but_not_its_replacement() -> None:
    found = verdicts(("a1", 0, 1), ("a2", 2, 3), ("a1", 4, 5), ("a3", 6, 7), ("b4", 8, 9))
    assert found[3:] == [True, False]


def test_an_original_that_restarts_beside_its_copy_is_found() -> None:
    assert verdicts(("a1", 0, 1), ("a2", 2, 3), ("a3", 4, 5), ("a2", 6, 7))[2:] == [False, True]


@pytest.mark.parametrize(
    "answers",
    [
        pytest.param([(f"a{n}", 2 * n, 2 * n + 1) for n in range(20)], id="restarts"),
        pytest.param([("a1", 0, 1), ("a2", 3, 4), ("a1", 2, 5)], id="late echo of a dead process"),
        pytest.param([("a2", 1, 2), ("a1", 0, 3), ("a2", 4, 5)], id="late proof of a dead process"),
        pytest.param([("a1", 0, 1), ("b2", 2, 3), ("a1", 4, 5)], id="another node in the slot"),
    ],
)
def test_processes_that_may_have_run_in_turn_are_no_copies(answers: list) -> None:
    assert not any(verdicts(*answers))
