"""What a run's traces have reached, as a set of tuples: action, branch, and class of the state before. Pure.

Two runs with the same tuples did the same kinds of things. The classes are coarse on purpose: of a register's state,
they distinguish only whether something is promised or accepted, by whom, and whether anything was ever written.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

from checker.trace.pack import Record, kind_of

Reached = tuple[str, ...]
"""An action, the values of its branch fields in the order of the manifest, and the class of the state before."""

NONE, OWN, OTHER = "none", "own", "other"


def reached_in(events: Iterable[Record]) -> frozenset[Reached]:
    """The tuples of these events."""
    return frozenset((kind, *_CLASSES[kind](event)) for event in events if (kind := kind_of(event)) in _CLASSES)


def _whose(ballot: Any, own: str) -> str:
    if ballot is None:
        return NONE
    return OWN if ballot[1] == own else OTHER


def _age(generation: int) -> str:
    return str(generation) if generation < 2 else "more"


def _found(event: Record, own: str) -> Reached:
    """The class of the state that an acceptor found, as seen by `own`, the node that made the request."""
    return _whose(event.was_promised, own), _whose(event.was_accepted, own), _age(event.was_generation)


def _owner(event: Record) -> str:
    return str(event.ballot[1]) if event.ballot else ""


def _boolean(value: bool) -> str:
    return "true" if value else "false"


def _compared(archived: int, generation: int) -> str:
    if archived == 0:
        return NONE
    return "older" if archived < generation else "same" if archived == generation else "newer"


def _following(event: Record) -> str:
    return "next" if event.next else "no next"


def _result(event: Record) -> Reached:
    versioned = "true" if event.versioned else "false"
    kept = "deleted" if event.deleted else "kept"
    return event.operation, event.condition, event.outcome, versioned, kept, _following(event)


_CLASSES: Final[dict[str, Callable[[Record], Reached]]] = {
    "Restart": lambda event: (
        _whose(event.promised, event.node),
        _whose(event.accepted, event.node),
        _age(event.generation),
        "deleted" if event.deleted else "kept",
    ),
    "Prepare": lambda event: ("first" if event.ballot and event.ballot[0] == 1 else "later",),
    "Promise": lambda event: _found(event, _owner(event)),
    "Claim": lambda event: (*_result(event), *_found(event, event.node)),
    "Propose": lambda event: (*_result(event), _age(event.was_generation)),
    "Accept": lambda event: (
        "deleted" if event.deleted else "kept",
        _following(event),
        *_found(event, _owner(event)),
    ),
    "Adopt": lambda event: ("deleted" if event.deleted else "kept", *_found(event, _owner(event))),
    "Collect": lambda event: (_boolean(event.was_finalized), *_found(event, event.node)),
    "Floor": lambda event: (_whose(event.ballot, event.node), _age(event.generation)),
    "Lose": lambda event: (),
    "FenceDisk": lambda event: (),
    "Gather": lambda event: (),
    "Notify": lambda event: (),
    "Back": lambda event: (),
    "Rejoin": lambda event: (_whose(event.accepted, event.node), _age(event.generation)),
    "Refuse": lambda event: (event.step, *_found(event, _owner(event))),
    "Acknowledge": lambda event: (event.outcome, _age(event.generation)),
    "Report": lambda event: _found(event, event.node),
    "Read": lambda event: (
        _whose(event.accepted, event.node),
        _age(event.generation),
        "all" if len(event.counted) == len(event.replicas) else "some",
    ),
    "Grant": lambda event: (OWN if event.holder == event.node else OTHER,),
    "Recall": lambda event: (_age(len(event.released)),),
    "Probe": lambda event: (
        _boolean(event.deleted),
        _boolean(event.found_present),
        _compared(event.found_generation, event.generation),
    ),
    "Stage": lambda event: (),
    "Admit": lambda event: (),
    "RestartWithoutDisk": lambda event: (),
    "Ship": lambda event: (
        _boolean(event.deleted),
        _boolean(event.found_present),
        _age(event.found_generation),
    ),
    "Shipped": lambda event: (_age(event.generation),),
    "Confirm": lambda event: (
        event.by,
        _boolean(event.is_finalized),
        _compared(event.was_archived, event.generation),
    ),
    "Finalize": lambda event: (_age(event.generation),),
    "Invalidate": lambda event: (_boolean(event.was_finalized),),
    "Evict": lambda event: (_compared(event.was_archived, event.generation),),
    "Respond": lambda event: (_age(event.generation),),
}
