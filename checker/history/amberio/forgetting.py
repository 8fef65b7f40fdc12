"""What replicas forgot of each path, according to their traces: why a client may find nothing instead of a tombstone.

A tombstone that every replica has may be forgotten (spec/register/Healing.tla, Collect). Any later read is answered
with generation 0, as if nothing had ever been there. That is as good as the tombstone if such a tombstone was
forgotten; otherwise it is an anomaly. The next write continues above all generations forgotten in the path's slot, so
it may skip some that nobody ever proposed.
"""

from bisect import bisect_left, insort
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from checker.history.amberio.operations import ObjectOperation
from checker.trace.load import run_events


class Forgotten(NamedTuple):
    """For one path: the generations of forgotten tombstones, in order, and the generations that were skipped."""

    tombstones: tuple[int, ...]
    left_out: frozenset[int]

    def may_precede(self, number: int) -> bool:
        """May a client have found nothing here, because this generation was forgotten or skipped?"""
        return number in self.tombstones or number in self.left_out


NOTHING: Final = Forgotten((), frozenset())


class _Line(msgspec.Struct, gc=False):
    event: str
    path: str = ""
    generation: int = 0
    was_generation: int = 0
    outcome: str = ""


def forgotten(run: Path) -> dict[str, Forgotten]:
    """What was forgotten of each path, by the run's traces; most runs forget nothing. Raises CannotCheck."""
    tombstones: dict[str, set[int]] = {}
    highest: dict[str, int] = {}
    made: dict[str, set[int]] = {}
    if not any(run_events(run / "traces", ["Collect"], _Line)):
        return {}
    for event in run_events(run / "traces", ("Collect", "Floor", "Propose", "Claim"), _Line):
        if event.event == "Collect":
            tombstones.setdefault(event.path, set()).add(event.was_generation)
            highest[event.path] = max(highest.get(event.path, 0), event.was_generation)
        elif event.event == "Floor":
            highest[event.path] = max(highest.get(event.path, 0), event.generation)
        elif event.event in ("Propose", "Claim") and event.outcome == "applied":
            made.setdefault(event.path, set()).add(event.generation)
    return {
        path: Forgotten(
            tuple(sorted(tombstones.get(path, set()) - {0})),
            frozenset(range(1, top + 1)) - made.get(path, set()),
        )
        for path, top in highest.items()
    }


def understood(
    operations: Sequence[ObjectOperation], listed: Iterable[tuple[int, ObjectOperation]], known: Forgotten
) -> tuple[list[ObjectOperation], list[tuple[int, ObjectOperation]]]:
    """The same operations and lists, with "nothing was ever there" replaced by a forgotten tombstone: the first one
    that is not older than what other clients had already been answered."""
    listed = list(listed)
    returned: list[tuple[int, int]] = []
    for number, operation in [(each.generation or 0, each) for each in operations] + listed:
        if number > 0 and operation.outcome == "ok" and operation.return_us is not None:
            insort(returned, (operation.return_us, number))
    newest = 0
    so_far = [newest := max(newest, number) for _, number in returned]

    def tombstone(operation: ObjectOperation) -> int:
        before = bisect_left(returned, (operation.invoke_us, 0))
        least = so_far[before - 1] if before else 0
        return next((number for number in (0, *known.tombstones) if number >= least), 0)

    return (
        [_with_tombstone(each, tombstone(each)) if each.generation == 0 else each for each in operations],
        [(number or tombstone(each), each) for number, each in listed],
    )


def _with_tombstone(operation: ObjectOperation, tombstone: int) -> ObjectOperation:
    if tombstone == 0:
        return operation
    if operation.outcome != "ok":  # refused because it found nothing, which fits this tombstone as well as another
        return msgspec.structs.replace(operation, generation=None)
    return msgspec.structs.replace(operation, generation=tombstone, deleted=True)
