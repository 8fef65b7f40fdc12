"""Is there one order that explains what clients did to a register? For systems that report nothing but values.

Every write must write a different value. Then each read identifies the write that it saw, which makes the question easy
(Gibbons and Korach, Testing Shared Memories, SIAM J. Comput. 26, 1997). Group the operations by value. One value must
come before another if any of its operations ended before one of the other's began. An order exists exactly if no two
values must each come before the other, and no read ended before the write of its value began.
"""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from itertools import pairwise
from typing import NamedTuple


class Access(NamedTuple):
    """One operation: the value that it wrote or read. `ended` is math.inf for a write that was never answered.

    `about` is for the caller, who gets it back in an explanation.
    """

    is_write: bool
    value: Hashable
    begun: float
    ended: float
    about: object = None


class _Zone(NamedTuple):
    """One value: when the first of its operations ended and when the last one began, and these two operations."""

    first_end: float
    last_begin: float
    ended: Access
    begun: Access


def contradiction(accesses: Iterable[Access], initial: Hashable = None) -> tuple[Access, ...]:
    """A few operations that no order explains; empty if there is an order. `initial` is the value before all writes."""
    by_value: defaultdict[Hashable, list[Access]] = defaultdict(list)
    by_value[initial].append(Access(True, initial, -math.inf, -math.inf))
    for access in accesses:
        by_value[access.value].append(access)
    zones = []
    for own in by_value.values():
        write = next((each for each in own if each.is_write), None)
        if write is None:
            return (own[0],)  # nobody wrote it
        early = next((each for each in own if each.ended < write.begun), None)
        if early is not None:
            return early, write
        if len(own) == 1 and write.ended == math.inf:
            continue  # never read: it may not have taken effect
        ended, begun = min(own, key=lambda each: each.ended), max(own, key=lambda each: each.begun)
        zones.append(_Zone(ended.ended, begun.begun, ended, begun))
    return _crossing(zones)


def _crossing(zones: Sequence[_Zone]) -> tuple[Access, ...]:
    """The operations that force each of two values before the other."""
    lasting = sorted((zone for zone in zones if zone.first_end < zone.last_begin), key=lambda zone: zone.first_end)
    for zone, following in pairwise(lasting):
        if following.first_end < zone.last_begin:
            return _accesses_of(zone, following)
    ends = [zone.first_end for zone in lasting]
    for zone in zones:  # over while another value was seen before and after it
        at = bisect_left(ends, zone.last_begin) - 1
        if at >= 0 and lasting[at] is not zone and zone.first_end < lasting[at].last_begin:
            return _accesses_of(lasting[at], zone)
    return ()


def _accesses_of(one: _Zone, other: _Zone) -> tuple[Access, ...]:
    found = dict.fromkeys((one.ended, one.begun, other.ended, other.begun))
    return tuple(sorted(found, key=lambda access: access.begun))
