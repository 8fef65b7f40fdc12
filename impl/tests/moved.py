"""How a test shows that a metric family moves.

`integration/admin/test_metrics.py` fails for each family that no test passes to `assert_moved` as `metrics.NAME`.
"""

from collections.abc import Iterable

from prometheus_client import Metric
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.registry import Collector

from impl.base.metrics import Family

Source = bytes | Collector
"""The body of an answer from `/_metrics`, or an object of the server that counts."""


def moved(source: Source) -> set[str]:
    """The names of the families that have a series other than 0."""
    families: Iterable[Metric] = (
        text_string_to_metric_families(source.decode()) if isinstance(source, bytes) else source.collect()
    )
    return {family.name for family in families if any(sample.value for sample in family.samples)}


def assert_moved(source: Source, *families: Family) -> None:
    """Check that each family has a series other than 0."""
    still = {family.name for family in families} - moved(source)
    assert not still, f"still 0, or not served: {sorted(still)}"
