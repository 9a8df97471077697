"""Tracks deadlines for a very large number of items, most of which never expire.

Almost every request creates or removes a lease, but few leases ever expire. This module therefore
makes adding or removing an item a single dict operation, and sorts items only when necessary.

Time is divided into intervals. They are 67 ms long for the next minute, and 17 s long after that.
Items whose deadlines fall in the same interval are stored in one or more unsorted dicts, called
buckets.

The work is done in small steps, even if many items expire at once. A full bucket is sorted by the
next call to `open`, and then accepts no more items. When an interval starts, only the first item in
each of its buckets is added to a heap. The heap merges the buckets, so that items are returned in
deadline order.
"""

from collections.abc import Callable
from heapq import heapify, heappop, heappush, heapreplace
from itertools import count

MS = 1_000_000
NEVER = 1 << 63
"""A time that is later than any deadline."""
BUCKET_BITS = 26
BUCKET_ITEMS = 4096
"""The number of items at which a bucket counts as full.

This is a soft limit: items can still be added until the next call to `Deadlines.open`.
"""
_FAR_BITS = 34
"""Distant deadlines are grouped into intervals of 2**34 ns instead of 2**26 ns.

Otherwise, widely scattered deadlines would each need their own bucket.
"""
_NEAR_INTERVALS = 1024
_SWEEP_BUCKETS_MIN = 256
_STALE_SKIPS_MAX = 64


class Deadlines[Order, Item]:
    """Items sorted by deadline. Items with the same deadline are sorted by their key (token or join
    number).

    To add an item, write `bucket(deadline)[key] = item` and remember the bucket. To remove it,
    write `del bucket[key]`. To change a deadline, remove the item and add it again. A bucket that
    `bucket` has returned accepts items until the next call to `open`.
    """

    def __init__(self, due_ns: Callable[[Item], int]) -> None:
        self._due_ns = due_ns
        self._opened = -1
        self.by_interval: dict[int, dict[Order, Item]] = {}
        """The current bucket for each time interval.

        Intervals in the distant future have negative keys.
        """
        self._full: dict[int, list[dict[Order, Item]]] = {}
        """The full buckets for each time interval."""
        self._unordered: list[dict[Order, Item]] = []
        """Full buckets that still have to be sorted."""
        self._recent: dict[Order, Item] = {}
        """Items added to a current or past time interval since the last `first_due` call."""
        self._intervals: list[tuple[int, int]] = []
        """A heap of time intervals, as (start time, interval number) pairs."""
        self._begun: list[tuple[int, Order, int, dict[Order, Item], list[Order]]] = []
        """A heap of the buckets whose time interval has started.

        It is ordered by the deadline and key of each bucket's first item. Each entry also lists the
        keys of the bucket's other items, in reverse order. Some of those items may since have been
        removed.
        """
        self._serials = count()
        self._sweep_at = _SWEEP_BUCKETS_MIN
        self.earliest_ns = NEVER
        """The earliest time at which `open` or `first_due` needs to be called.

        Callers can check this cheaply on every event loop iteration.
        """
        self.floor_ns = 0
        """The earliest time at which any item can expire.

        Earlier deadlines are postponed to this time. The value can be increased at any point.
        """

    def bucket(self, deadline_ns: int) -> dict[Order, Item]:
        """Return the bucket (a dict) for items with this deadline."""
        interval = deadline_ns >> BUCKET_BITS
        if interval <= self._opened:
            self.earliest_ns = min(self.earliest_ns, max(deadline_ns, self.floor_ns))
            return self._recent
        begins_ns = interval << BUCKET_BITS
        if interval - self._opened > _NEAR_INTERVALS:
            interval = ~(deadline_ns >> _FAR_BITS)
            begins_ns = ~interval << _FAR_BITS
        bucket = self.by_interval.get(interval)
        if bucket is not None and len(bucket) < BUCKET_ITEMS:
            return bucket
        if bucket is not None:
            self._full.setdefault(interval, []).append(bucket)
            self._unordered.append(bucket)
            self.earliest_ns = 0
        else:
            heappush(self._intervals, (begins_ns, interval))
            self.earliest_ns = min(self.earliest_ns, max(begins_ns, self.floor_ns))
            if len(self.by_interval) > self._sweep_at:
                # Leave empty time intervals for the next call to `open` to remove. Removing them
                # here is unsafe, because the caller may be about to add an item to an empty bucket.
                self.earliest_ns = 0
        bucket = self.by_interval[interval] = {}
        return bucket

    def open(self, now_ns: int) -> None:
        """Record the current time, and sort any newly filled buckets for `first_due`."""
        self._opened = max(self._opened, now_ns >> BUCKET_BITS)
        for bucket in self._unordered:
            self._sort_bucket(bucket)
        self._unordered.clear()
        if len(self.by_interval) > self._sweep_at:
            self._sweep()

    def first_due(self, now_ns: int) -> int | None:
        """Return the earliest deadline if it has passed, otherwise None.

        After this call, don't add items to buckets that `bucket` returned earlier.
        """
        if self._recent:
            self._begin_recent()
        begun = self._begun
        intervals = self._intervals
        while True:
            if (
                intervals
                and intervals[0][0] <= now_ns
                and (not begun or intervals[0][0] <= begun[0][0])
            ):
                self._begin_interval(heappop(intervals)[1])
                continue
            if not begun:
                return None
            due_ns, order, _, bucket, _ = begun[0]
            at_ns = max(due_ns, self.floor_ns)
            if at_ns > now_ns:
                return None
            if self._is_due_at(due_ns, bucket.get(order)):
                return at_ns
            self._advance_head()

    def take_first(self) -> Item:
        """Remove and return the expired item that `first_due` just found."""
        _, order, _, bucket, _ = self._begun[0]
        item = bucket.pop(order)
        self._advance_head()
        return item

    def look_ahead(self) -> None:
        """Update `earliest_ns` after all expired items have been removed.

        The new value is a lower bound on the next deadline, or `NEVER` if there are no items. It is
        normally close to that deadline, but may be earlier if many items were removed just before
        they were due to expire.
        """
        if self._recent:
            self._begin_recent()
        begun = self._begun
        intervals = self._intervals
        for _ in range(_STALE_SKIPS_MAX):
            if not begun:
                break
            due_ns, order, _, bucket, _ = begun[0]
            if self._is_due_at(due_ns, bucket.get(order)):
                break
            self._advance_head()
        while intervals and self._is_empty(intervals[0][1]):
            self._drop_interval(heappop(intervals)[1])
        earliest_ns = min(begun[0][0] if begun else NEVER, intervals[0][0] if intervals else NEVER)
        self.earliest_ns = NEVER if earliest_ns == NEVER else max(earliest_ns, self.floor_ns)

    def _is_due_at(self, due_ns: int, item: Item | None) -> bool:
        return item is not None and self._due_ns(item) == due_ns

    # Buckets whose time interval has started

    def _begin_interval(self, interval: int) -> None:
        for bucket in self._full.pop(interval, ()):
            self._begin(bucket)
        last = self.by_interval.pop(interval)
        self._sort_bucket(last)
        self._begin(last)

    def _begin_recent(self) -> None:
        recent = self._recent
        self._recent = {}
        self._sort_bucket(recent)
        self._begin(recent)

    def _begin(self, bucket: dict[Order, Item]) -> None:
        """Add a sorted bucket to the heap."""
        if bucket:
            later = list(reversed(bucket))
            order = later.pop()
            due_ns = self._due_ns(bucket[order])
            heappush(self._begun, (due_ns, order, next(self._serials), bucket, later))

    def _advance_head(self) -> None:
        """Replace the item at the top of the heap with the next item from the same bucket."""
        _, _, _, bucket, later = self._begun[0]
        if len(later) > 2 * len(bucket):
            # Most of the bucket's items have been removed, so rebuild the list of keys. The bucket
            # is still sorted, because nothing has been added to it.
            later[:] = reversed(bucket)
        while later:
            order = later.pop()
            item = bucket.get(order)
            if item is not None:
                due_ns = self._due_ns(item)
                heapreplace(self._begun, (due_ns, order, next(self._serials), bucket, later))
                return
        heappop(self._begun)

    # Buckets whose time interval is in the future

    def _sort_bucket(self, bucket: dict[Order, Item]) -> None:
        """Sort a bucket's items by deadline, then by key."""
        if len(bucket) > 1:
            due_ns = self._due_ns
            by_deadline = sorted([(due_ns(item), order) for order, item in bucket.items()])
            items = [(order, bucket[order]) for _, order in by_deadline]
            bucket.clear()
            bucket.update(items)

    def _is_empty(self, interval: int) -> bool:
        return not self.by_interval[interval] and not any(self._full.get(interval, ()))

    def _drop_interval(self, interval: int) -> None:
        del self.by_interval[interval]
        self._full.pop(interval, None)

    def _sweep(self) -> None:
        """Remove empty time intervals, so that they don't accumulate in memory."""
        for interval in [interval for interval in self.by_interval if self._is_empty(interval)]:
            self._drop_interval(interval)
        self._intervals = [entry for entry in self._intervals if entry[1] in self.by_interval]
        heapify(self._intervals)
        self._sweep_at = max(_SWEEP_BUCKETS_MIN, 2 * len(self.by_interval))
