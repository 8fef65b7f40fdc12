"""Decides which write made which generation: from responses, else from what readers saw, else by elimination."""

from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

from checker.systems.amberio.generations import (
    AFTER_ALL,
    MAKES_A_VERSION,
    NULL_VERSION,
    Content,
    Generation,
    PathHistory,
    content_of,
    returned_us,
)
from checker.systems.amberio.operations import ObjectOperation
from checker.systems.amberio.order import GenerationOrder

HOLD_ON_OBJECTS_ONLY: Final = frozenset({"exists", "etag_is", "generation_is"})
"""The conditions which prove that a successful delete made the tombstone in its response.

The exception is a condition that names the tombstone's own generation: such a delete only found the tombstone.
"""


def resolve(known: PathHistory) -> None:
    """Determine which write made each generation of a path, as far as possible, and record that in `known`.

    Writes that may have made an unidentified generation go to `known.spare`, and contradictions to `known.anomalies`.
    """
    for attempts in known.attempts.values():
        _resolve_write(known, attempts)
    _resolve_tombstones(known)
    _resolve_repeats(known)
    _resolve_by_content(known)
    _resolve_visited(known)
    _resolve_amended(known)


def _resolve_write(known: PathHistory, attempts: list[ObjectOperation]) -> None:
    """Link a write and its retries, which share one write id, to the generations in their responses.

    If no attempt returned a generation, the write goes to `known.spare`.
    """
    first = min(attempts, key=lambda operation: operation.invoke_us)
    returned = [operation for operation in attempts if operation.outcome == "ok" and operation.generation is not None]
    if not returned:
        known.spare.append(first)
    elif first.kind in MAKES_A_VERSION or first.kind == "tag":
        _resolve_made(known, first, returned)
    else:
        for operation in returned:
            _resolve_delete(known, operation)


def _resolve_delete(known: PathHistory, operation: ObjectOperation) -> None:
    number = operation.generation
    assert number is not None
    generation = known.of(number)
    generation.seen(operation)
    if number == 0:
        return  # there was nothing to delete, ever
    if operation.of_version is not None:
        generation.visitors.append(operation)
        return
    known.show(number, content_of(operation), operation)
    if not _found_it_deleted(operation):
        generation.claimants.append(operation)


def _resolve_made(known: PathHistory, first: ObjectOperation, returned: list[ObjectOperation]) -> None:
    number = min(operation.generation or 0 for operation in returned)
    for operation in returned:
        assert operation.generation is not None
        generation = known.of(operation.generation)
        generation.returned(operation)
        if operation.kind in MAKES_A_VERSION:
            known.show(operation.generation, content_of(operation), operation)
            _check_name(known, operation)
        if operation.generation != number:
            known.report(
                "write-once",
                f"the write id {operation.write_id} was answered with generation {number}, "
                f"and in {operation.id} with generation {operation.generation}",
                *returned,
            )
            generation.begun = first
    generation = known.of(number)
    if generation.maker is not None:
        known.report(
            "one-writer",
            f"two writes both reported making generation {number}: {generation.maker.id}, {first.id}",
            generation.maker,
            first,
        )
    generation.maker = generation.begun = first


def _check_name(known: PathHistory, operation: ObjectOperation) -> None:
    """Record the version that a write made, or an anomaly if the version has the wrong id.

    The id of a versioned write must be its generation. Any other write must make the null version.
    """
    version = operation.version or NULL_VERSION
    if version != (operation.generation if operation.versioned else NULL_VERSION):
        known.report(
            "version-named",
            f"{operation.id} ({operation.kind}) made generation {operation.generation} and saw that this is "
            f"version {version or 'null'}",
            operation,
        )
    elif version:
        known.made_versions.setdefault(version, operation)


def _resolve_tombstones(known: PathHistory) -> None:
    """Decide which delete made each tombstone, among the deletes that returned its generation.

    A delete whose precondition required an object must have made it. Without such a delete, any of them may have.
    """
    unknown = min((each for each in known.spare if _may_delete(each)), key=_invoked_us, default=None)
    late: list[ObjectOperation] = []
    for number, generation in known.generations.items():
        claimants = sorted(generation.claimants, key=_invoked_us)
        if not claimants:
            continue
        if generation.maker is not None:
            known.report(
                "one-writer",
                f"generation {number} was written by {generation.maker.id} and deleted by {claimants[0].id}",
                generation.maker,
                claimants[0],
            )
            continue
        certain = [operation for operation in claimants if operation.condition in HOLD_ON_OBJECTS_ONLY]
        if len({operation.write_id for operation in certain}) > 1:
            known.report(
                "one-writer",
                f"two conditional deletes both reported making generation {number}: {certain[0].id}, {certain[1].id}",
                *certain[:2],
            )
        others = [each for each in (unknown, *generation.visitors) if each is not None]
        if certain:
            generation.maker = generation.begun = certain[0]
        elif len(claimants) == 1 and not others:
            generation.maker = generation.begun = claimants[0]
        else:
            generation.begun = min((claimants[0], *others), key=_invoked_us)
        # A delete that found a tombstone leaves no record, so a delayed attempt of it may still delete later.
        late += [operation for operation in claimants if operation is not generation.begun]
    known.spare += late


def _resolve_repeats(known: PathHistory) -> None:
    """Attribute the generations made by eviction and import to a node, and check that they keep the content.

    Only the object's modification time may change.
    """
    repeats = sorted(known.forgotten.repeats)
    by_node = ObjectOperation(
        client="node", op=0, kind="tag", path=known.path, invoke_us=0, return_us=None, outcome="unknown"
    )
    for number in (*repeats, *known.forgotten.contested):
        known.of(number).begun = known.of(number).begun or by_node
    for source, target in (*((each, each - 1) for each in reversed(repeats)), *((each - 1, each) for each in repeats)):
        if (generation := known.generations.get(source)) and generation.scenario:
            known.show(target, generation.content._replace(modified=None), generation.scenario)


def _resolve_by_content(known: PathHistory) -> None:
    """Match puts of unknown outcome with the bodies that were read: a read shows which generation a put made."""
    by_body: defaultdict[str, list[ObjectOperation]] = defaultdict(list)
    for operation in sorted(known.spare, key=_invoked_us, reverse=True):
        if operation.kind == "put" and operation.sha256 is not None:
            by_body[operation.sha256].append(operation)
    unique = {sha256 for sha256, candidates in by_body.items() if len(candidates) == 1}
    is_shown_again = any(_may_show_again(each) for each in known.spare)
    returned_by_us = _returned_by_us(known)
    for number in sorted(known.generations):
        generation = known.generations[number]
        if generation.begun is not None or generation.deleted is not False or generation.sha256 is None:
            continue
        candidates = by_body.get(generation.sha256)
        if candidates and (is_shown_again or generation.visitors):
            continue  # that put may have made an earlier generation, whose body has reappeared here
        if candidates:
            # Any of them may have made it, so it may be as old as the first one. Take the last one that can have made
            # it: it is the least useful for generations that nobody read.
            generation.begun = candidates[-1]
            generation.maker = generation.begun if generation.sha256 in unique else None
            taken = next((each for each in candidates if each.invoke_us <= returned_by_us[number]), generation.begun)
            candidates.remove(taken)
            known.spare.remove(taken)
        elif not _shows_again(known, number, generation):
            _report_unwritten_body(known, number, generation)


def _returned_by_us(known: PathHistory) -> dict[int, int]:
    """Return, for each generation, the earliest time at which a response showed it or a later generation."""
    response_us, earliest_us = {}, AFTER_ALL
    for number in sorted(known.generations, reverse=True):
        first = known.generations[number].first_returned
        earliest_us = min(earliest_us, AFTER_ALL if first is None else returned_us(first))
        response_us[number] = earliest_us
    return response_us


def _shows_again(known: PathHistory, number: int, generation: Generation) -> bool:
    """Return whether an earlier body can have reappeared at this generation without a new put.

    A copy, a change of tags, or the delete of a newer version can have that effect.
    """
    if generation.sha256 not in known.written:
        return False
    if generation.visitors:
        return True
    may = [each for each in known.spare if _may_show_again(each)]
    return any(each.kind == "copy" or number not in known.made_versions for each in may)


def _may_show_again(write: ObjectOperation) -> bool:
    """Return whether the write can make a generation whose body was written earlier."""
    return write.kind in ("copy", "tag") or write.of_version is not None


def _report_unwritten_body(known: PathHistory, number: int, generation: Generation) -> None:
    scenario = generation.scenario
    assert scenario is not None
    generation.begun = scenario  # so that it is reported only once
    for other_number, other in known.generations.items():
        if other is not generation and other.sha256 == generation.sha256 and other.maker is not None:
            known.report(
                "write-once",
                f"{scenario.id} read the body of {other.maker.id} at generation {number}, "
                f"but that write made generation {other_number}",
                scenario,
                other.maker,
            )
            return
    for failed in known.failed_puts:
        if failed.sha256 == generation.sha256:
            known.report(
                "failed-without-effect",
                f"{scenario.id} read the body of {failed.id} at generation {number}, but that write had failed "
                f"(status {failed.status})",
                scenario,
                failed,
            )
            return
    known.report(
        "written-bytes",
        f"{scenario.id} read generation {number} with a body (sha256 {generation.sha256}) that no client wrote",
        scenario,
    )


def _resolve_visited(known: PathHistory) -> None:
    """Find the possible makers of the generations that deletes of single versions returned.

    Unless its maker is already known, such a generation was made by one of those deletes or by a leftover write.
    """
    earliest = min(known.spare, key=_invoked_us, default=None)
    late: list[ObjectOperation] = []
    for number, generation in known.generations.items():
        visitors = sorted(generation.visitors, key=_invoked_us)
        if not visitors:
            continue
        if generation.begun is None:
            candidates = [*visitors, *([earliest] if earliest is not None else [])]
            generation.begun = min(candidates, key=_invoked_us)
            if len(candidates) == 1 and number not in known.made_versions:
                generation.maker = visitors[0]
        # The null version may come back, and then a delayed attempt would find it.
        late += [each for each in visitors if each.of_version == NULL_VERSION and each is not generation.begun]
    known.spare += late


def _resolve_amended(known: PathHistory) -> None:
    """Check that each generation made by a change of tags has the same content as the previous generation.

    If the two agree, each inherits what is known about the other.
    """
    for number in sorted(known.generations):
        generation, before = known.generations[number], known.generations.get(number - 1)
        if before is None or generation.maker is None or generation.maker.kind != "tag":
            continue
        pairs = zip(Content._fields, before.content, generation.content, strict=True)
        for name, old, new in pairs:
            if old is not None and new is not None and old != new:
                known.report(
                    "content-kept",
                    f"{generation.maker.id} (tag) made generation {number}, whose {name} is {new}; that of generation "
                    f"{number - 1} is {old}",
                    generation.maker,
                    *(each.scenario for each in (before, generation) if each.scenario is not None),
                )
                break
        else:
            known.show(number, before.content, before.scenario or generation.maker)
            known.show(number - 1, generation.content, generation.scenario or generation.maker)


# -- generations that no response accounts for


class _Demand(NamedTuple):
    """A generation that some unidentified write must have made by the time `response_us`."""

    number: int
    deleted: bool | None
    response_us: int
    returned_number: int
    returned: ObjectOperation


def check_unmade(order: GenerationOrder) -> None:
    """Record an anomaly unless each generation without a known maker can be matched with a leftover write.

    A leftover write, typically one of unknown outcome, accounts for at most one generation. It must have begun by the
    time that a response showed that generation or a later one.
    """
    known = order.known
    demands = []
    for number in _unmade(order, len(known.spare) + 1):
        response_us, returned_number, returned = order.earliest_returned[bisect_left(order.numbers, number)]
        if returned is None:
            break  # only the traces show the remaining generations, so no response depends on them
        demands.append(_Demand(number, _deleted(known, number), response_us, returned_number, returned))
    makes: dict[int, _Demand] = {}
    spare = sorted(known.spare, key=_invoked_us)
    for demand in demands:
        if not _matched(demand, spare, makes):
            what = "something" if demand.deleted is None else "a tombstone" if demand.deleted else "an object"
            known.report(
                "written-once",
                f"{demand.returned.id} ({demand.returned.kind}) returned generation {demand.returned_number}, but no "
                f"write can have made generation {demand.number} ({what}) by then",
                demand.returned,
            )
            return


def _matched(demand: _Demand, spare: list[ObjectOperation], makes: dict[int, _Demand]) -> bool:
    """Assign a spare write to the demand, reassigning others if necessary, and return whether that succeeded.

    This finds one augmenting path of a maximum matching. `makes` maps indexes of `spare` to demands, and is updated.
    """
    taken_by: dict[int, tuple[_Demand, int | None]] = {}  # by write: its new demand, and what that gives up
    waiting: deque[tuple[_Demand, int | None]] = deque([(demand, None)])
    while waiting:
        wants, gives_up = waiting.popleft()
        for at, write in enumerate(spare):
            if at in taken_by or write.invoke_us > wants.response_us or not _may_make(write, wants):
                continue
            taken_by[at] = (wants, gives_up)
            if at not in makes:
                _move(at, taken_by, makes)
                return True
            waiting.append((makes[at], at))
    return False


def _move(free: int | None, taken_by: dict[int, tuple[_Demand, int | None]], makes: dict[int, _Demand]) -> None:
    while free is not None:
        demand, gives_up = taken_by[free]
        makes[free] = demand
        free = gives_up


def _may_make(write: ObjectOperation, demand: _Demand) -> bool:
    if demand.deleted is None or write.of_version is not None:
        return True
    return demand.deleted == _may_delete(write)


def _may_delete(write: ObjectOperation) -> bool:
    return write.kind in ("delete", "mark")


def _deleted(known: PathHistory, number: int) -> bool | None:
    """Return whether a generation is a tombstone, or None if that is unknown.

    The answer comes from a response that showed the generation, or else from what the next write must have found.
    """
    generation, following = known.generations.get(number), known.generations.get(number + 1)
    if generation is not None and generation.deleted is not None:
        return generation.deleted
    if following is not None and following.deleted and not known.has_versions:
        return False
    maker = following.maker if following is not None else None
    if maker is None or maker.of_version is not None:
        return None
    return {"absent": True, "exists": False, "etag_is": False}.get(maker.condition)


def _unmade(order: GenerationOrder, limit: int) -> Iterator[int]:
    previous = 0
    left_out = order.known.forgotten.left_out
    for number in order.numbers[1:]:
        if number > previous + 1:
            yield from islice((each for each in range(previous + 1, number) if each not in left_out), limit)
        generation = order.known.generations[number]
        if generation.begun is None and generation.first_returned is not None:
            yield number
        previous = number


def _invoked_us(operation: ObjectOperation) -> int:
    return operation.invoke_us


def _found_it_deleted(delete: ObjectOperation) -> bool:
    """Return whether a successful delete's condition proves that the tombstone in its response existed before."""
    return delete.condition == "absent" or (
        delete.condition == "generation_is" and delete.generation == delete.condition_generation
    )
