"""Locks whose grants carry fencing tokens (Kleppmann, Designing Data-Intensive Applications, 2017, chapter 8).

An acquire that finds the lock taken is never wrong: a client that has crashed may hold it.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import ClassVar

from checker.history.model import Model, Signature
from checker.history.models.rules import inversions, successful
from checker.operations import Operation
from checker.verdict import Anomaly


class ExpiringLock(Model):
    """The model of a lock that may expire at any time, so that only its fencing tokens protect the resource.

    Each grant must have a higher token than earlier grants, and the resource must never go back to an older token.
    """

    name = "lock:lease"
    promise = "Each grant has a higher token than all before it, and the resource never goes back to an older token."
    uses_times = True
    functions: ClassVar = {
        "acquire": Signature(result=int | None),
        "release": Signature(int),
        "write": Signature(int, bool),
    }

    def observations(self, operations: Sequence[Operation]) -> int:
        return len(_grants(operations)[1:])  # the first grant is right whatever its token

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        grants = _grants(operations)
        for one, other in pairwise(grants):
            if one.result == other.result:
                yield Anomaly("duplicate-token", f"The token {one.result} was granted twice.", (one, other))
        for earlier, later in inversions([(each.result, each) for each in grants]):
            text = f"The token {later.result} was granted after the token {earlier.result}."
            yield Anomaly("non-monotonic-token", text, (earlier, later))
        for earlier, later in inversions(
            [(each.argument, each) for each in successful(operations, "write") if each.result]
        ):
            text = f"The resource accepted the token {later.argument} after the token {earlier.argument}."
            yield Anomaly("unfenced-write", text, (earlier, later))


class Lock(ExpiringLock):
    """The model of a lock with fencing tokens, as in `ExpiringLock`, that has one holder until it is released."""

    name = "lock"
    promise = f"The lock has one holder at a time. {ExpiringLock.promise}"

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        yield from super().check(operations)
        releases = defaultdict[int, list[Operation]](list)
        for each in operations:
            if each.function == "release" and each.outcome != "failed":
                releases[each.argument].append(each)
        free_us = -math.inf  # the earliest time at which all grants so far can have been released
        for holder, successor in pairwise(_grants(operations)):
            held_us = max(free_us, holder.invoke_us)
            release = next((each for each in releases[holder.result] if held_us <= each.latest_us), None)
            free_us = max(held_us, release.invoke_us) if release else math.inf
            if successor.latest_us < free_us:
                free_us = -math.inf
                if holder.result < successor.result and holder.invoke_us <= successor.latest_us:
                    text = f"The token {successor.result} was granted while the token {holder.result} was still held."
                    yield Anomaly("two-holders", text, (holder, successor, release or holder))


def _grants(operations: Sequence[Operation]) -> list[Operation]:
    granted = (each for each in successful(operations, "acquire") if each.result is not None)
    return sorted(granted, key=lambda each: each.result)
