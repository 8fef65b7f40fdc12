"""Merges the metrics of HTTP workers into those of their node, so that a node exports a single set of metrics."""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from prometheus_client import Metric

from impl.server.http_workers.messages import Samples


def samples_of(families: Iterable[Metric]) -> Samples:
    """Flatten metric families into the list of samples that a worker reports."""
    return [
        (family.name, sample.name, tuple(sorted(sample.labels.items())), sample.value)
        for family in families
        for sample in family.samples
    ]


def summed(*sources: Samples) -> Samples:
    """Add up the samples that have the same name and labels, and return the sums in order of first appearance."""
    totals: dict[tuple[str, str, tuple[tuple[str, str], ...]], float] = defaultdict(float)
    for samples in sources:
        for family, name, labels, value in samples:
            totals[family, name, labels] += value
    return [(*series, value) for series, value in totals.items()]


def with_samples(families: Iterable[Metric], more: Samples) -> Iterator[Metric]:
    """Add samples to the matching metric families, in place, and yield every family."""
    by_family = defaultdict[str, Samples](list)
    for sample in more:
        by_family[sample[0]].append(sample)
    for family in families:
        if family.name in by_family:
            totals, family.samples = summed(samples_of((family,)), by_family[family.name]), []
            for _, name, labels, value in totals:
                family.add_sample(name, dict(labels), value)
        yield family
