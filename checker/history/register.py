"""Decides without a search whether a register is linearizable, for systems that report nothing but values.

Every write must write a different value. Then each read identifies the write that it saw, which makes the question easy
(Gibbons and Korach, Testing Shared Memories, SIAM J. Comput. 26, 1997). Group the operations by value. One value must
come before another if any of its operations ended before one of the other's began. An order exists exactly if no two
values must each come before the other, and no read ended before the write of its value began.
"""

import math
from bisect import bisect_left
from collections.abc import Hashable, Iterable, Sequence
from itertools import pairwise
from operator import itemgetter

import msgspec


class Access(msgspec.Struct, frozen=True, gc=False):
    """A read or a write of a register, with its value and its interval in time.

    `ended` is `math.inf` for a write that was never answered. `about` is any object by which the caller recognises the
    access in the result of `contradiction`.
    """

    is_write: bool
    value: Hashable
    begun: float
    ended: float
    about: object = None


# Of one value: when the first of its operations ended and when the last one began, and these two operations.
_Zone = tuple[float, float, Access, Access]


def contradiction(accesses: Iterable[Access], initial: Hashable = None) -> tuple[Access, ...]:
    """Return a few accesses which prove that a register is not linearizable, or () if it is linearizable.

    Every write must have a different value. `initial` is the value before all writes; the result may include an
    artificial write of it.
    """
    every = [Access(True, initial, -math.inf, -math.inf), *accesses]
    writes = [each for each in every if each.is_write]
    numbers = {write.value: number for number, write in enumerate(writes)}
    first_ended, last_begun = writes.copy(), writes.copy()
    for read in every:
        if read.is_write:
            continue
        number = numbers.get(read.value)
        if number is None:
            return (read,)  # nobody wrote it
        if read.ended < writes[number].begun:
            return read, writes[number]
        if read.ended < first_ended[number].ended:
            first_ended[number] = read
        if read.begun > last_begun[number].begun:
            last_begun[number] = read
    return _crossing([(one.ended, other.begun, one, other) for one, other in zip(first_ended, last_begun, strict=True)])


def _crossing(zones: Sequence[_Zone]) -> tuple[Access, ...]:
    """Return accesses that force each of two values to precede the other, or () if there are no such values."""
    lasting = sorted((zone for zone in zones if zone[0] < zone[1]), key=itemgetter(0))
    for zone, following in pairwise(lasting):
        if following[0] < zone[1]:
            return _in_order(*zone[2:], *following[2:])
    ends = [zone[0] for zone in lasting]
    for first_end, last_begin, ended, begun in zones:
        if first_end >= last_begin:  # is it over while another value is seen before and after it?
            at = bisect_left(ends, last_begin) - 1
            if at >= 0 and first_end < lasting[at][1]:
                return _in_order(*lasting[at][2:], ended, begun)
    return ()


def _in_order(*accesses: Access) -> tuple[Access, ...]:
    return tuple(sorted({id(each): each for each in accesses}.values(), key=lambda access: access.begun))
