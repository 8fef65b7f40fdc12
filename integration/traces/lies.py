"""Consistent lies: traces in which all nodes agree on a head that the request cannot have made.

A corruption (corruptions.py) changes one event, so other events contradict it. A lie changes a proposal, and then every
later event that repeats the proposed head. Only the spec's own account of the change can refute such a trace.

Each lie combines a false result with an excuse. An excuse changes the fields that the replay has to take from the
event, such as `imports` and `id_base`, so that they fit the false result as well as possible.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from integration.traces.recombination import Behaviour, Fields, TraceEntry

PROPOSALS: Final = ("Claim", "Propose")
RESULT: Final = ("generation", "etag", "deleted", "versions", "outcome")
OTHER_ETAG: Final = "f" * 32
ID_BASE_MAX: Final = 10**6  # not every larger number can be encoded for TLC
NAMES_HEAD_BY: Final = {
    "Accept": "ballot",
    "Adopt": "ballot",
    "Acknowledge": "ballot",
    "Read": "accepted",
    "Restart": "accepted",
}
"""The field that holds the ballot at which a head was proposed, for each kind of event that repeats a head."""
REWRITTEN: Final = frozenset((*NAMES_HEAD_BY, "Prepare", "Promise", "Refuse", "Report"))
"""The kinds of events that may follow the false proposal in a falsified trace.

The trace is cut before the first event of any other kind, which might derive something new from the false head.
"""


@dataclass(frozen=True, slots=True)
class Lie:
    """A trace in which all nodes agree on an impossible result, and which must be refused at the event `proposal`.

    `result` describes the false result, and `excuse` the other fields that were changed to make it plausible.
    """

    result: str
    excuse: str
    behaviour: Behaviour
    proposal: TraceEntry


def lies(sources: Iterable[Behaviour]) -> Iterator[Lie]:
    """Yield falsified copies of valid behaviours, in each of which all nodes agree on a proposal's impossible result.

    Proposals are grouped by their operation, outcome and similar properties. The first of each group gets every false
    result, combined with every *excuse*: a change of other fields that makes the result plausible.
    """
    shapes = set()
    for source in sources:
        is_imported = False
        for position, entry in enumerate(source.entries):
            if entry.kind not in PROPOSALS:
                continue
            true = entry.fields
            is_imported |= true["imports"]
            request = (true[name] for name in ("operation", "outcome", "versioned", "imports"))
            shape = entry.kind, *request, true["condition"] == "none", min(len(true["versions"]), 3), is_imported
            if shape not in shapes:
                shapes.add(shape)
                yield from _lies_about(source, position)


def _lies_about(source: Behaviour, position: int) -> Iterator[Lie]:
    true = source.entries[position].fields
    for result, false in _false_results(true):
        for excuse, claimed in _excuses(true | false):
            behaviour = _rewritten(source, position, false | claimed)
            yield Lie(result, excuse, behaviour, behaviour.entries[position])


def _false_results(true: Fields) -> Iterator[tuple[str, Fields]]:
    """Yield (description, changed fields) for results that a proposal cannot have, whatever the origin holds."""
    ids, operation = list(true["versions"]), true["operation"]
    yield "a generation is skipped", {"generation": true["generation"] + 1}
    if ids:
        yield "the oldest id occurs twice", {"versions": [ids[0], *ids]}
    if len(ids) > 1:
        yield "the current version has its predecessor's id", {"versions": [*ids[:-1], ids[-2]]}
    if len(ids) > 1 and all(ids[:2]):
        yield "ids descend", {"versions": [ids[1], ids[0], *ids[2:]]}
    if true["outcome"] != "applied":
        yield "the body changes without a write", {"etag": OTHER_ETAG, "deleted": False, "versions": ids or [0]}
        return
    yield "a write takes no generation", {"generation": true["generation"] - 1}
    if true["condition"] == "none":
        yield "a write without a condition is refused", {"outcome": "refused", "generation": true["generation"] - 1}
    if operation in ("put", "mark"):
        yield "a write stores nothing", {"etag": None, "deleted": True, "versions": []}
        swapped = {"etag": OTHER_ETAG if true["deleted"] else None, "deleted": not true["deleted"]}
        yield "an object and a delete marker are confused", swapped
    if operation == "delete":
        kept = {"versions": sorted([*ids, true["version"]]), "etag": true["etag"] or OTHER_ETAG, "deleted": False}
        yield "a deleted version stays", kept


def _excuses(false: Fields) -> Iterator[tuple[str, Fields]]:
    yield "none", {}
    if false["operation"] not in ("put", "mark"):
        return
    if not false["imports"]:
        yield "an import", {"imports": True}
    base = false["versions"][-1] - false["generation"] if false["versions"] else -1
    if 0 <= base <= ID_BASE_MAX:
        yield "an id base", {"versioned": True, "id_base": base}


def _rewritten(source: Behaviour, position: int, changed: Fields) -> Behaviour:
    """Return a copy in which the proposal at `position` has these fields, and later events agree with it."""
    behaviour = source.copy()
    proposal = behaviour.entries[position].fields
    proposal.update(changed)
    for later, entry in enumerate(behaviour.entries[position + 1 :], position + 1):
        if entry.kind not in REWRITTEN:
            behaviour.cut(later)
            break
        if entry.kind in NAMES_HEAD_BY and entry.fields[NAMES_HEAD_BY[entry.kind]] == proposal["ballot"]:
            entry.fields.update({name: proposal[name] for name in RESULT if name in entry.fields})
        if entry.fields.get("was_accepted") == proposal["ballot"]:
            entry.fields["was_generation"] = proposal["generation"]
    return behaviour
