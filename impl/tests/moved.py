"""Assertions that a metric family has a non-zero value.

`integration/admin/test_metrics.py` fails for each family that no test passes to `assert_moved` as `metrics.NAME`.
"""

from collections.abc import Iterable

from prometheus_client import Metric
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.registry import Collector

from impl.base.metrics import Family

Source = bytes | Collector
"""A source of metrics: the body of a response from `/_metrics`, or one of the server's collectors."""


def moved(source: Source) -> set[str]:
    """Return the names of the metric families that have a non-zero sample."""
    families: Iterable[Metric] = (
        text_string_to_metric_families(source.decode()) if isinstance(source, bytes) else source.collect()
    )
    return {family.name for family in families if any(sample.value for sample in family.samples)}


def assert_moved(source: Source, *families: Family) -> None:
    """Check that each family has a series other than 0."""
    still = {family.name for family in families} - moved(source)
    assert not still, f"still 0, or not served: {sorted(still)}"
