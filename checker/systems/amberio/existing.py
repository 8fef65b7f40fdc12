"""Handles objects that were at the origin before the run began.

The history represents each such object by a put at its start, which names no node. The object gets a generation only
when a node looks it up: either the first generation, or one above those forgotten in its slot. It gets no generation if
a client overwrites it while the origin is unreachable.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from checker.systems.amberio.forgetting import IMPORT, NOTHING, Forgotten
from checker.systems.amberio.operations import ObjectOperation
from checker.trace.load import run_events
from checker.verdict import Anomaly


class _Proposal(msgspec.Struct, gc=False):
    event: str
    path: str = ""
    write_id: str | None = None
    generation: int = 0
    outcome: str = ""


def numbered(
    run: Path, operations: Sequence[ObjectOperation], forgot: Mapping[str, Forgotten]
) -> Sequence[ObjectOperation]:
    """Return the operations, with a generation assigned to each put that stands for a pre-existing object.

    Such a put gets the lowest generation at which the traces import the object and a client has read it. If there is no
    such generation, the put's outcome becomes unknown. `forgot` is the result of `forgetting.forgotten`.

    Raises:
        CannotCheck: The traces in the directory `run` cannot be read.
    """
    if not any(map(is_existing, operations)):
        return operations
    proposed: defaultdict[tuple[str, str | None], set[int]] = defaultdict(set)
    for each in run_events(run / "traces", ("Propose", "Claim"), _Proposal):
        known = forgot.get(each.path, NOTHING)
        if each.outcome == "applied" and each.generation not in known.repeats | known.contested:
            proposed[each.path, each.write_id].add(each.generation)
    answered = [each for each in operations if each.outcome == "ok" and each.node]
    read = {(each.path, each.generation, each.etag) for each in answered if not each.is_write}
    read -= {(each.path, each.generation, each.etag) for each in answered if each.is_write}

    def placed(put: ObjectOperation) -> ObjectOperation:
        if seen := [number for number in proposed[put.path, put.write_id] if (put.path, number, put.etag) in read]:
            return msgspec.structs.replace(put, generation=min(seen))
        return msgspec.structs.replace(put, outcome="unknown", return_us=None, generation=None)

    return [placed(each) if is_existing(each) else each for each in operations]


def check(operations: Sequence[ObjectOperation]) -> Iterator[Anomaly]:
    """Yield an anomaly for each operation that found a pre-existing object missing before any delete began."""
    until_us = {each.path: float("inf") for each in operations if is_existing(each)}
    for each in operations:
        if each.path in until_us and each.kind in ("delete", "mark"):
            until_us[each.path] = min(until_us[each.path], each.invoke_us)
    for each in operations:
        found_nothing = each.outcome == "ok" and (each.generation == 0 or each.condition == "absent")
        if found_nothing and (each.return_us or 0) < until_us.get(each.path, 0):
            yield Anomaly("existing", f"{each.id} found nothing, but the origin had the object", key=each.path)


def is_existing(operation: ObjectOperation) -> bool:
    """Return whether the operation is a put that stands for an object that the origin had before the run."""
    return not operation.node and (operation.write_id or "").startswith(IMPORT)
