"""Tests lock table serialisation: round trips, and rejection of invalid data."""

from dataclasses import fields, replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from ticketing_server.protocol.commands import CONNECT_COMMAND
from ticketing_server.protocol.limits import Limits
from ticketing_server.table.link import TableLink
from ticketing_server.table.python.image import dump, pieces
from ticketing_server.table.python.table import PythonTable

from tests.table.sample_images import (
    IMAGES,
    MS,
    T0,
    acquire,
    full_table,
    with_one_bit_flipped,
)

pytestmark = pytest.mark.usefixtures("fast_path")


EACH_IMAGE = pytest.mark.parametrize("image", IMAGES, ids=["version 1", "version 2"])


def test_round_trip_of_version_2() -> None:
    loaded = PythonTable.load(IMAGES[1])
    assert dump(loaded) == IMAGES[1]
    assert (loaded.shared_tickets, loaded.attached, list(loaded.pending)) == (2, 2, [b"k"])
    assert (loaded.connections[7].label, loaded.connections[7].prefix) == ("é".encode(), b"k")
    assert loaded.wake_at() == 0


def test_round_trip() -> None:
    table = full_table()
    image = dump(table)
    loaded = PythonTable.load(image)
    assert dump(loaded) == image
    assert (loaded.attached, loaded.held_back, loaded.detached) == (1, 1, 0)
    assert (loaded.tickets, loaded.held_keys, loaded.next_token) == (2, 3, 1 << 50)
    assert list(loaded.connections) == [7]
    assert loaded.counts().results == {("acquire", "granted"): 0, ("release", "released"): 0}


def test_an_image_is_of_the_table_as_it_was_when_it_was_begun() -> None:
    table = PythonTable(1)
    table.configure(Limits(), T0)
    link = TableLink(0, 1, b"client01")
    held = [acquire(number, b"%d" % (number * 7919 % 10_007)) for number in range(1, 5_000)]
    both = acquire(5_000, b"x", b"y")
    table.apply(T0, [(link, [CONNECT_COMMAND, *held, both, acquire(5_001, b"x"), held[0]])])
    image = dump(table)
    begun = pieces(table)
    first = next(begun)
    table.apply(T0 + 4_000 * MS, [(link, [acquire(5_002, b"z"), acquire(5_003, b"y")])])
    table.apply(T0 + 20_000 * MS, [])
    assert dump(table) != image
    rest = list(begun)
    assert first + b"".join(rest) == image
    assert max(map(len, rest)) < 50_000


@EACH_IMAGE
def test_every_cut_is_refused(image: bytes) -> None:
    for end in range(len(image)):
        with pytest.raises(ValueError, match="image of a lock table: "):
            PythonTable.load(image[:end])
    with pytest.raises(ValueError, match="too many bytes"):
        PythonTable.load(image + b"\0")


def test_tables_in_the_same_state_have_the_same_image() -> None:
    """The order in which connections and keys were added does not affect serialisation."""
    images = set()
    for order in ((1, 2, 3), (3, 1, 2)):
        table = PythonTable(1)
        table.configure(Limits(), T0)
        links = {number: TableLink(0, number, b"client%02d" % number) for number in order}
        for number in order:
            table.apply(T0, [(links[number], [CONNECT_COMMAND])])
        for number in order:
            table.apply(T0, [(links[number], [acquire(1, b"%d" % number, lease_ms=1)])])
        table.apply(T0 + MS, [])
        for number in (1, 2, 3):
            table.apply(T0 + MS, [(links[number], [acquire(2, b"%d" % number), acquire(3, b"k")])])
        images.add(dump(table))
    assert len(images) == 1


def test_all_limits_are_in_an_image() -> None:
    limits = Limits(*range(1, len(fields(Limits)) + 1))
    table = PythonTable(1)
    table.configure(limits, T0)
    # The table's state doesn't depend on these, and the stored format has no place for them.
    names = ("handshakes", "slow_hold_ms", "long_held_keys", "weight")
    unstored = {name: getattr(Limits(), name) for name in names}
    assert PythonTable.load(dump(table))._limits == replace(limits, **unstored)


def test_a_refused_connection_stays_refused() -> None:
    table = PythonTable(1)
    table.configure(Limits(), T0)
    link = TableLink(0, 1, b"client01")
    table.apply(T0, [(link, [CONNECT_COMMAND]), (link, [acquire(1, b"k", lease_ms=0)])])
    assert link.broken
    loaded = PythonTable.load(dump(table))
    table.apply(T0, [(link, [acquire(2, b"k")])])
    loaded.apply(T0, [(loaded.connections[1], [acquire(2, b"k")])])
    assert (table.tickets, loaded.tickets) == (0, 0)


@pytest.mark.parametrize("last", [0, (1 << 63) + 7, (1 << 64) - 1])
def test_every_next_token_is_kept(last: int) -> None:
    table = PythonTable.load(dump(PythonTable(last + 1)))
    assert table.next_token == last + 1


def test_another_version_is_refused() -> None:
    image = dump(full_table())
    with pytest.raises(ValueError, match=r"version must be 1 to 2 \(got 3\)"):
        PythonTable.load(b"\3" + image[1:])


@settings(max_examples=600)
@given(st.data())
def test_damage_is_refused_or_gives_another_canonical_image(data: st.DataObject) -> None:
    """Corrupted table data is either rejected or survives a round trip unchanged.

    If the data loads without a ValueError, serialising the table must produce the same bytes.
    """
    image = bytearray(data.draw(st.sampled_from(IMAGES)))
    for _ in range(data.draw(st.integers(1, 2))):
        at = data.draw(st.integers(0, len(image) - 1))
        image[at] = data.draw(st.one_of(st.sampled_from((0, 1, 2, 255)), st.integers(0, 255)))
    try:
        loaded = PythonTable.load(bytes(image))
    except ValueError:
        return
    assert dump(loaded) == image


@EACH_IMAGE
def test_no_flipped_bit_of_an_image_is_ignored(image: bytes) -> None:
    """Flip each bit of a serialised table in turn, and try to load the result.

    Either loading must fail, or serialising the loaded table must reproduce the modified bytes.
    """
    for damaged in with_one_bit_flipped(image):
        try:
            loaded = PythonTable.load(damaged)
        except ValueError:
            continue
        assert dump(loaded) == damaged


def test_a_large_table_takes_a_small_multiple_of_its_bytes() -> None:
    """A serialised table takes less than 170 bytes per key.

    The test uses 20,000 keys, each with one ticket and one waiter.
    """
    table = PythonTable(1)
    table.configure(Limits(), T0)
    link = TableLink(0, 1, b"client01")
    keys = [b"%06d" % number for number in range(20_000)]
    table.apply(T0, [(link, [CONNECT_COMMAND])])
    table.apply(T0, [(link, [acquire(n, key) for n, key in enumerate(keys, 1)])])
    table.apply(T0, [(link, [acquire(n, key) for n, key in enumerate(keys, 30_000)])])
    image = dump(table)
    assert len(image) / len(keys) < 170
    loaded = PythonTable.load(image)
    assert dump(loaded) == image
    assert (loaded.tickets, loaded.attached) == (len(keys), len(keys))
