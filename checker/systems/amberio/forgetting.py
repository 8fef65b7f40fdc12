"""Finds in the traces what replicas forgot, which explains why a client may find nothing instead of a tombstone.

A tombstone that every replica has may be forgotten (spec/register/Healing.tla, Collect). Any later read is answered
with generation 0, as if nothing had ever been there. That is as good as the tombstone if such a tombstone was
forgotten; otherwise it is an anomaly. The next write continues above all generations forgotten in the path's slot, so
it may skip some that nobody ever proposed.

The register of an object that is stored at its origin may be evicted, too (spec/tiering/Lookup.tla, Forget), and a
later lookup imports the object again. The eviction and the import each make a generation, but clients must not notice.
Such a generation is said to *repeat* the previous one.
"""

from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from checker.systems.amberio.operations import ObjectOperation
from checker.trace.load import run_events

EVICTION: Final = "evict-"
"""The prefix of the write id with which a node evicts an object's register."""
IMPORT: Final = "import-"
"""The prefix of the write id with which a node imports an object from the origin."""


class Forgotten(NamedTuple):
    """The generations of one path that were collected, skipped, or made by eviction and import.

    Attributes:
        tombstones: The generations of collected tombstones, in ascending order.
        left_out: The generations that were skipped without any proposal.
        repeats: The generations that have the same object as the previous generation.
        contested: The generations that are repeats unless a client's write made them. The traces do not show which
            proposal was chosen.
    """

    tombstones: tuple[int, ...]
    left_out: frozenset[int]
    repeats: frozenset[int] = frozenset()
    contested: frozenset[int] = frozenset()

    def may_precede(self, number: int) -> bool:
        """Return whether this generation was collected or skipped, so that a client may see it as never written."""
        return number in self.tombstones or number in self.left_out


NOTHING: Final = Forgotten((), frozenset())


class _Line(msgspec.Struct, gc=False):
    event: str
    path: str = ""
    generation: int = 0
    was_generation: int = 0
    outcome: str = ""
    write_id: str | None = None


def forgotten(run: Path, has_imports: bool = False) -> dict[str, Forgotten]:
    """Read a run's traces, and return the collected, skipped and repeated generations of each path.

    Most runs forget nothing: the result is empty if there is no `Collect` event, unless `has_imports` says that the run
    began with objects at the origin.

    Raises:
        CannotCheck: The traces cannot be read.
    """
    tombstones: defaultdict[str, set[int]] = defaultdict(set)
    highest: defaultdict[str, int] = defaultdict(int)
    made: defaultdict[str, dict[int, set[str]]] = defaultdict(dict)
    if not has_imports and not any(run_events(run / "traces", ["Collect"], _Line)):
        return {}
    for event in run_events(run / "traces", ("Collect", "Floor", "Propose", "Claim"), _Line):
        if event.event == "Collect":
            tombstones[event.path].add(event.was_generation)
            highest[event.path] = max(highest[event.path], event.was_generation)
        elif event.event == "Floor":
            highest[event.path] = max(highest[event.path], event.generation)
        elif event.outcome == "applied":
            made[event.path].setdefault(event.generation, set()).add(event.write_id or "")
    return {path: _of_path(tombstones[path], highest[path], made[path]) for path in highest.keys() | made.keys()}


def _of_path(tombstones: set[int], highest: int, made: Mapping[int, set[str]]) -> Forgotten:
    """Classify the generations of one path as collected, skipped, repeated or contested.

    Args:
        tombstones: The generations in the path's `Collect` events.
        highest: The highest generation in its `Collect` and `Floor` events.
        made: The ids of the writes that were proposed for each generation.
    """
    left_out = frozenset(range(1, highest + 1)).difference(made)
    repeats: set[int] = set()
    contested: set[int] = set()
    for number in sorted(left_out.union(made)):
        kinds = (EVICTION, IMPORT) if repeats or contested else EVICTION  # the first import is a put: existing.py
        is_own = [each.startswith(kinds) for each in made.get(number, ())]
        if any(is_own) or (not is_own and (repeats or contested)):
            (repeats if all(is_own) else contested).add(number)
    # a proposal that was not chosen may be followed by a skipped generation, or by an import
    after_none = (each for each in repeats if not any(write.startswith(EVICTION) for write in made.get(each, ())))
    contested |= {each - 1 for each in after_none} - repeats - tombstones
    return Forgotten(tuple(sorted(tombstones - repeats - {0})), left_out, frozenset(repeats), frozenset(contested))


def understood(
    operations: Sequence[ObjectOperation], listed: Iterable[tuple[int, ObjectOperation]], known: Forgotten
) -> tuple[list[ObjectOperation], list[tuple[int, ObjectOperation]]]:
    """Return one path's operations and lists with generation 0 replaced by a collected tombstone, where needed.

    A response with generation 0 ("never written") may stand for a collected tombstone. It gets the oldest such
    tombstone that is not older than any generation returned before the operation began. It keeps 0 if no generation had
    been returned, or if no tombstone fits. `listed` has (generation shown, list operation) pairs.
    """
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
