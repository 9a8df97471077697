"""Combines a metric's definition from the spec with its current values."""

from collections.abc import Mapping
from itertools import accumulate
from typing import Any, cast

from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)

from ticketing_server.table.reports import Histogram
from ticketing_server.web.metrics_gen import Definition

_TYPES: dict[str, Any] = {
    "counter": CounterMetricFamily,
    "gauge": GaugeMetricFamily,
    "histogram": HistogramMetricFamily,
}


def family(
    metric: Definition, values: float | Histogram | Mapping[Any, float | Histogram]
) -> Metric:
    """Return a metric with its samples.

    If the metric has labels, `values` is keyed by the label's value, or by a tuple of several.
    """
    made = _TYPES[metric.type](metric.name, metric.about, labels=metric.labels)
    samples = values.items() if isinstance(values, Mapping) else [((), values)]
    for key, value in samples:
        labels = [str(label) for label in (key if isinstance(key, tuple) else (key,))]
        if isinstance(value, Histogram):
            made.add_metric(labels, *_buckets(value))
        else:
            made.add_metric(labels, value)
    return cast("Metric", made)


def _buckets(histogram: Histogram) -> tuple[list[tuple[str, float]], float]:
    """Return a histogram's cumulative buckets and total duration, in seconds."""
    bounds = [repr(bound / 1e9) for bound in histogram.bounds_ns] + ["+Inf"]
    return list(zip(bounds, accumulate(histogram.counts), strict=True)), histogram.sum_ns / 1e9
