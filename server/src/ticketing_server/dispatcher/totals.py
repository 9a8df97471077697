"""A node's lock table counters, as they are reported to operators."""

from ticketing_server.table.interface import Table
from ticketing_server.table.reports import Histogram, TableCounts


class Totals:
    """Leaves out what a table counts while its node replays the past. No counter ever falls."""

    def __init__(self, table: Table) -> None:
        """Report zeros until `begin_counting` is called."""
        self._table = table
        self._baseline: TableCounts | None = None

    @property
    def is_counting(self) -> bool:
        """Whether the replay of the past is over."""
        return self._baseline is not None

    def begin_counting(self) -> None:
        """Report the events that follow. Only the first call has an effect."""
        if self._baseline is None:
            self._baseline = _since(self._table.counts(), self.counts())

    def install(self, table: Table) -> None:
        """Count on with a table that comes from a snapshot."""
        if self._baseline is not None:
            self._baseline = _since(table.counts(), self.counts())
        self._table = table

    def counts(self) -> TableCounts:
        """Return the counters to report, and the table's gauges."""
        counts = self._table.counts()
        return _since(counts, self._baseline or counts)


def _since(counts: TableCounts, baseline: TableCounts) -> TableCounts:
    """Return a copy of the counters, less a baseline. The gauges are those of `counts`."""
    return counts._replace(
        results=_minus(counts.results, baseline.results),
        ended=_minus(counts.ended, baseline.ended),
        grants=counts.grants - baseline.grants,
        handoffs=counts.handoffs - baseline.handoffs,
        leases_too_long=counts.leases_too_long - baseline.leases_too_long,
        forbidden=counts.forbidden - baseline.forbidden,
        wait={name: _histogram_minus(of, baseline.wait[name]) for name, of in counts.wait.items()},
        hold=_histogram_minus(counts.hold, baseline.hold),
    )


def _minus[T](counts: dict[T, int], baseline: dict[T, int]) -> dict[T, int]:
    return {label: counts.get(label, 0) - baseline.get(label, 0) for label in counts | baseline}


def _histogram_minus(of: Histogram, baseline: Histogram) -> Histogram:
    counts = [count - base for count, base in zip(of.counts, baseline.counts, strict=True)]
    return Histogram(of.bounds_ns, counts, of.sum_ns - baseline.sum_ns)
