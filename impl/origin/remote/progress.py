"""The rate and the remaining time of the transfers between the cluster and an origin.

Each node samples its counters (`Sampler`). `fetching` and `shipping` combine the nodes' figures, and the admin API
gives their results to the commands and to the console. The counters follow each piece of a body, not whole objects.
"""

from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import Final, NamedTuple

import msgspec

from impl.base.background import BackgroundTask, Job, Wait
from impl.base.environment import Clock
from impl.base.units import size
from impl.origin.remote.client.link import OriginLink

SAMPLE_S: Final = 1.0
RATE_SAMPLES: Final = 10
"""The number of samples over which a rate is averaged, unless the transfers have begun later."""
TREND_SAMPLES: Final = 30
"""The number of samples in each of the two periods in which a backlog must have grown to cause a warning."""
TREND_S_MIN: Final = 10.0
"""The remaining time below which the growth of a backlog is only noise."""
FALLING_BEHIND: Final = "the backlog grows faster than the link carries it"


class Progress(msgspec.Struct, frozen=True):
    """The speed of the whole cluster's transfers in one direction, and the work that waits for them.

    `bytes_per_s` is the average of the last ten seconds, and includes the transfers of clients. `remaining_s` is the
    time that `remaining_bytes` take at that rate, or null if either is 0. `summary` says the same in words. `warning`
    is set if the remaining bytes have grown in each of the last two half minutes, and have not fallen back meanwhile.
    """

    remaining_bytes: int
    bytes_per_s: int
    remaining_s: int | None
    summary: str
    warning: str | None = None


class Moved(msgspec.Struct, frozen=True):
    """The bytes that a node has recently moved in one direction, and the time in which it did so."""

    size_bytes: int = 0
    time_s: float = 0.0


class Flow(msgspec.Struct, frozen=True):
    """A node's recent transfers with one origin.

    `share_bytes` is the node's backlog divided by the number of replicas, each of which has the same writes queued.
    `begun_bytes` is what the node has sent of its unfinished shipments. Both are given for a minute ago, for the
    smallest share of the last half minute, and for now.
    """

    fetched: Moved = Moved()
    sent: Moved = Moved()
    share_bytes: Sequence[int] = (0, 0, 0)
    begun_bytes: Sequence[int] = (0, 0, 0)


def fetching(flows: Collection[Flow], remaining_bytes: int) -> Progress | None:
    """Return the progress of the pins that still have to fetch so many bytes, or None if they are done."""
    return _progress(remaining_bytes, [flow.fetched for flow in flows]) if remaining_bytes else None


def shipping(flows: Collection[Flow], nodes: int) -> Progress | None:
    """Return the progress of the backlog, or None if there is none.

    Those of the cluster's `nodes` that have not reported are taken to have an average share.
    """
    shares = [sum(each) * nodes // len(flows) for each in zip(*(flow.share_bytes for flow in flows), strict=True)]
    if not shares or not shares[-1]:
        return None
    backlogs = [max(total - sum(flow.begun_bytes[at] for flow in flows), 0) for at, total in enumerate(shares)]
    found = _progress(backlogs[-1], [flow.sent for flow in flows])
    is_long = found.remaining_s is None or found.remaining_s > TREND_S_MIN
    is_growing = all(earlier < later for earlier, later in pairwise(backlogs))
    return msgspec.structs.replace(found, warning=FALLING_BEHIND if is_long and is_growing else None)


class _Sample(NamedTuple):
    at_s: float
    fetched_bytes: int
    sent_bytes: int
    share_bytes: int
    begun_bytes: int


class Sampler(Job):
    """The job that remembers the last minute of this node's counters for each origin.

    Args:
        links: The links to all origins by bucket, which may change.
        backlog_of: Returns the current `share_bytes` and `begun_bytes` of a bucket's `Flow`.
        wait: Returns when the next sample is due.
    """

    def __init__(
        self, clock: Clock, links: Mapping[str, OriginLink], backlog_of: Callable[[str], tuple[int, int]], wait: Wait
    ) -> None:
        self._clock = clock
        self._links = links
        self._backlog_of = backlog_of
        self._samples: dict[OriginLink, deque[_Sample]] = {}
        self.tasks = (BackgroundTask("origin rates", self.run_pass, wait, waits_first=True),)

    async def run_pass(self) -> None:
        """Take a sample of each link, and forget the links that are gone."""
        known = self._samples
        self._samples = {link: known.get(link, deque(maxlen=2 * TREND_SAMPLES)) for link in self._links.values()}
        for link, samples in self._samples.items():
            samples.append(self._sample(link))

    def flow(self, link: OriginLink) -> Flow:
        """Return this node's recent transfers on a link."""
        samples = [*self._samples.get(link, ()), self._sample(link)]
        trend = samples[0], min(samples[-1 - TREND_SAMPLES :], key=attrgetter("share_bytes")), samples[-1]
        return Flow(
            _moved([(each.at_s, each.fetched_bytes) for each in samples]),
            _moved([(each.at_s, each.sent_bytes) for each in samples]),
            [each.share_bytes for each in trend],
            [each.begun_bytes for each in trend],
        )

    def _sample(self, link: OriginLink) -> _Sample:
        now_s, traffic = self._clock.monotonic_s(), link.traffic
        return _Sample(now_s, traffic.fetched_bytes, traffic.sent_bytes, *self._backlog_of(link.name))


def _moved(counts: Sequence[tuple[float, int]]) -> Moved:
    """Return the increase of a counter over its last RATE_SAMPLES, or since it has last rested for that long."""
    last = len(counts) - 1
    first = max(last - RATE_SAMPLES, 0)
    rests = (at for at in range(first, last + 1) if counts[at][1] == counts[max(at - RATE_SAMPLES, 0)][1])
    at_s, count = counts[max(rests, default=first)]
    return Moved(counts[last][1] - count, counts[last][0] - at_s)


def _progress(remaining_bytes: int, moved: Sequence[Moved]) -> Progress:
    rate = round(sum(each.size_bytes for each in moved) / max([SAMPLE_S, *(each.time_s for each in moved)]))
    if not remaining_bytes:
        return Progress(0, rate, None, "everything has been sent, but the origin has not confirmed it yet")
    if not rate:
        return Progress(remaining_bytes, 0, None, f"{size(remaining_bytes)} remaining, but nothing is moving")
    time_s = -(-remaining_bytes // rate)
    summary = f"{size(remaining_bytes)} remaining at {size(rate)}/s, {_about(time_s)} left"
    return Progress(remaining_bytes, rate, time_s, summary)


def _about(time_s: int) -> str:
    for unit, unit_s in (("days", 86_400), ("hours", 3600), ("minutes", 60)):
        if time_s >= 2 * unit_s:
            return f"about {round(time_s / unit_s)} {unit}"
    return f"about {time_s} s"
