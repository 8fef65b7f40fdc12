"""What replicas forgot of each path, according to their traces: why a client may find nothing instead of a tombstone.

A tombstone that every replica has may be forgotten (spec/register/Healing.tla, Collect). Any later read is answered
with generation 0, as if nothing had ever been there. That is as good as the tombstone if such a tombstone was
forgotten; otherwise it is an anomaly. The next write continues above all generations forgotten in the path's slot, so
it may skip some that nobody ever proposed.

The register of an object that its origin has may be evicted, too (spec/tiering/Lookup.tla, Forget), and a later lookup
imports the object again. Both make generations, but clients must not notice: these *repeat* the one before them.
"""

from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from checker.history.amberio.operations import ObjectOperation
from checker.trace.load import run_events

EVICTION: Final = "evict-"
IMPORT: Final = "import-"
"""How the ids of these writes begin."""


class Forgotten(NamedTuple):
    """For one path: the generations of forgotten tombstones, in order, and the generations that were skipped.

    `repeats` have the object of the generation before them. So may those that are `contested`, unless a client's write
    has won them: the traces do not show which proposal was chosen.
    """

    tombstones: tuple[int, ...]
    left_out: frozenset[int]
    repeats: frozenset[int] = frozenset()
    contested: frozenset[int] = frozenset()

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
    write_id: str | None = None


def forgotten(run: Path, has_imports: bool = False) -> dict[str, Forgotten]:
    """What was forgotten of each path, by the run's traces; most runs forget nothing. Raises CannotCheck."""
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
    """`made` has the ids of the writes that were proposed as each generation."""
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
