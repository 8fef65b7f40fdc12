"""Objects that were in the origin before the run. The history has each as a put at its start, which no node answered.

Such an object gets a generation only when a node looks it up: the first one, or one above those forgotten in its slot.
It gets none if a client overwrites it while the origin is unreachable.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from checker.history.amberio.forgetting import IMPORT, NOTHING, Forgotten
from checker.history.amberio.operations import ObjectOperation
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
    """The operations, with each such put at the first of its traced generations that a client has read.

    Without one, its outcome is unknown. Raises CannotCheck.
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
    """Whatever its generation, nobody finds such an object missing before a delete of it has begun."""
    until_us = {each.path: float("inf") for each in operations if is_existing(each)}
    for each in operations:
        if each.path in until_us and each.kind in ("delete", "mark"):
            until_us[each.path] = min(until_us[each.path], each.invoke_us)
    for each in operations:
        found_nothing = each.outcome == "ok" and (each.generation == 0 or each.condition == "absent")
        if found_nothing and (each.return_us or 0) < until_us.get(each.path, 0):
            yield Anomaly("existing", f"{each.id} found nothing, but the origin had the object", key=each.path)


def is_existing(operation: ObjectOperation) -> bool:
    """Is this the put that stands for such an object?"""
    return not operation.node and (operation.write_id or "").startswith(IMPORT)
