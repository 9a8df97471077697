"""Tests the Raft log's indexing, conflict handling, compaction and log matching."""

import pytest
from ticketing_server.raft.log import Log
from ticketing_server.raft.messages import BATCH, ENTRY_OVERHEAD_BYTES, Entry


def entry(index: int, term: int, size: int = 0) -> Entry:
    return Entry(index, term, BATCH, stamp=index * 10, payload=bytes(size))


def log_of(*, terms: list[int], base: int = 0) -> Log:
    """Return a log with one entry for each given term, compacted up to index `base`."""
    log = Log(entries=[entry(index, term) for index, term in enumerate(terms, 1)])
    log.compact(base)
    return log


def test_an_empty_log_ends_at_its_base() -> None:
    """After a snapshot, votes and appends are compared with the snapshot's last entry."""
    log = Log(base_index=7, base_term=3, base_stamp=70)
    assert (log.last_index, log.last_term, log.last_stamp) == (7, 3, 70)
    assert (log.term(7), log.stamp(7), log.term(6), log.term(8)) == (3, 70, None, None)


@pytest.mark.parametrize(
    "wrong", [entry(index=3, term=2), entry(index=5, term=2), entry(index=4, term=1)]
)
def test_append_refuses_a_repeated_index_a_gap_and_a_lower_term(wrong: Entry) -> None:
    """Entries are looked up by position and searched by term, so both must be in order."""
    log = log_of(terms=[1, 1, 2])
    with pytest.raises(ValueError, match="doesn't follow"):
        log.append([wrong])


def test_truncation_resets_the_last_index_term_and_timestamp() -> None:
    log = log_of(terms=[1, 1, 2])
    log.truncate(2)
    assert (log.last_index, log.last_term, log.last_stamp) == (1, 1, 10)
    log.append([entry(index=2, term=5)])
    assert log.term(2) == 5


def test_compaction_keeps_term_and_stamp_of_its_base() -> None:
    """The consistency check of the next append needs that index and term (Raft §7)."""
    log = log_of(terms=[1, 1, 2, 3], base=3)
    assert (log.base_index, log.term(3), log.stamp(3), log.term(2)) == (3, 2, 30, None)
    assert [kept.index for kept in log.slice(4)] == [4]
    log.compact(2)
    assert log.base_index == 3
    for refused in (lambda: log.compact(9), lambda: log.slice(3), lambda: log.truncate(3)):
        with pytest.raises(ValueError, match=r"compact|truncate"):
            refused()


def test_a_slice_keeps_its_byte_limit_but_holds_at_least_one_entry() -> None:
    """Otherwise, an entry above the limit could never be replicated."""
    log = Log(
        entries=[entry(index, term=1, size=100 - ENTRY_OVERHEAD_BYTES) for index in (1, 2, 3)]
    )
    assert len(log.slice(1, limit_bytes=1)) == 1
    assert len(log.slice(1, limit_bytes=200)) == 2
    assert len(log.slice(1, limit_bytes=299)) == 2
    assert len(log.slice(2, last=2, limit_bytes=999)) == 1
    assert log.slice(4) == log.slice(4, limit_bytes=999) == log.slice(3, last=2) == ()


@pytest.mark.parametrize(
    ("sent", "conflict"),
    [([], None), ([(2, 1)], None), ([(3, 2), (4, 2)], 4), ([(2, 2)], 2), ([(1, 1), (2, 1)], None)],
)
def test_the_first_conflict_is_the_first_entry_that_is_missing_or_has_another_term(
    sent: list[tuple[int, int]], conflict: int | None
) -> None:
    """Matching entries stay (Raft §5.3), or a delayed append could erase acknowledged ones."""
    log = log_of(terms=[1, 1, 2], base=1)
    assert log.first_conflict([entry(index, term) for index, term in sent]) == conflict


@pytest.mark.parametrize(
    ("index", "term", "found"),
    [(7, 3, 3), (7, 4, 5), (2, 9, 2), (7, 6, 7), (7, 1, 3), (9, 9, 7), (5, 0, 2), (1, 0, 1)],
)
def test_the_search_for_a_matching_entry_skips_all_higher_terms(
    index: int, term: int, found: int
) -> None:
    """Otherwise, repairing a follower's log would take a round trip per entry (Raft §5.3)."""
    log = log_of(terms=[1, 1, 1, 4, 4, 5, 6], base=2)
    assert log.last_at_most(index, term) == found


def test_logs_are_compared_by_last_term_and_then_by_length() -> None:
    """Otherwise, a node that lacks a committed entry could be elected (Raft §5.4.1)."""
    log = log_of(terms=[1, 1, 2])
    assert log.is_up_to_date(last_index=3, last_term=2)
    assert log.is_up_to_date(last_index=1, last_term=3)
    assert not log.is_up_to_date(last_index=9, last_term=1)
    assert not log.is_up_to_date(last_index=2, last_term=2)
