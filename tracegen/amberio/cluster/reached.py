"""The coverage of a run's traces, as a set of tuples of an action, its branch and a class of the prior state.

Two runs with the same tuples did the same kinds of things. The classes are coarse on purpose: of a register's state,
they distinguish only whether something is promised or accepted, by whom, and whether anything was ever written. Actions
and branches come from the manifest, so a new kind of event needs no change here.
"""

from array import array
from collections.abc import Callable, Iterable
from functools import cache
from pathlib import Path
from typing import Any, Final

from checker.support.resources import spec_file
from checker.trace import manifest as manifests
from checker.trace.load import load
from checker.trace.order import linear_extension
from checker.trace.pack import Packer, Record, kind_of
from tracegen.amberio import MEMBERSHIP_MANIFEST_NAME

Reached = tuple[str, ...]
"""A unit of coverage: a spec action, the values of its branch fields, and a coarse class of the prior state.

The branch fields are in the order of the manifest.
"""

NONE, OWN, OTHER = "none", "own", "other"


def reached_by_run(run: Path) -> frozenset[Reached]:
    """Return the coverage of a run's traces: each distinct combination of action, branch and class of state.

    Raises:
        CannotCheck: The traces cannot be read or ordered.
    """
    manifest = _manifest()
    traces = load(run, manifest)
    replayed = array("l", (index for index in linear_extension(traces) if traces.kind_of(index) in manifest.kinds))
    return reached_in(Packer(manifest, traces).records(replayed))


def reached_in(events: Iterable[Record]) -> frozenset[Reached]:
    """Return the coverage of trace events: each distinct combination of action, branch and class of state."""
    return frozenset(map(_tuple_of, events))


@cache
def _manifest() -> manifests.Manifest:
    """Return the manifest of membership, which extends the register's, and so can read the traces of any cluster."""
    return manifests.read(spec_file(MEMBERSHIP_MANIFEST_NAME))


def _tuple_of(event: Record) -> Reached:
    kind = kind_of(event)
    values = (getattr(event, field) for field in _manifest().kinds[kind].branches)
    branch = (str(value).lower() if isinstance(value, bool) else value for value in values)
    return kind, *branch, *(_CLASSES[kind](event) if kind in _CLASSES else ())


def _whose(ballot: Any, own: str) -> str:
    if ballot is None:
        return NONE
    return OWN if ballot[1] == own else OTHER


def _age(generation: int) -> str:
    return str(generation) if generation < 2 else "more"


def _found(event: Record, own: str) -> Reached:
    """Classify a replica's state before an event by who owned its promise and accepted ballot, and its generation.

    Ownership is relative to `own`, the node that made the request.
    """
    return _whose(event.was_promised, own), _whose(event.was_accepted, own), _age(event.was_generation)


def _owner(event: Record) -> str:
    return str(event.ballot[1]) if event.ballot else ""


def _compared(archived: int, generation: int) -> str:
    if archived == 0:
        return NONE
    return "older" if archived < generation else "same" if archived == generation else "newer"


def _following(event: Record) -> str:
    return "next" if event.next else "no next"


def _result(event: Record) -> Reached:
    return "deleted" if event.deleted else "kept", _following(event)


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
    "Collect": lambda event: _found(event, event.node),
    "Floor": lambda event: (_whose(event.ballot, event.node), _age(event.generation)),
    "Rejoin": lambda event: (_whose(event.accepted, event.node), _age(event.generation)),
    "Refuse": lambda event: _found(event, _owner(event)),
    "Acknowledge": lambda event: (_age(event.generation),),
    "Report": lambda event: _found(event, event.node),
    "Read": lambda event: (
        _whose(event.accepted, event.node),
        _age(event.generation),
        "all" if len(event.counted) == len(event.replicas) else "some",
    ),
    "Grant": lambda event: (OWN if event.holder == event.node else OTHER,),
    "Recall": lambda event: (_age(len(event.released)),),
    "Probe": lambda event: (_compared(event.found_generation, event.generation),),
    "Ship": lambda event: (_age(event.found_generation),),
    "Shipped": lambda event: (_age(event.generation),),
    "Confirm": lambda event: (_compared(event.was_archived, event.generation),),
    "Finalize": lambda event: (_age(event.generation),),
    "Invalidate": lambda event: ("finalized" if event.was_finalized else "not finalized",),
    "Evict": lambda event: (_compared(event.was_archived, event.generation),),
    "Respond": lambda event: (_age(event.generation),),
}
"""The functions that classify the state before an event, by kind of event. Other kinds have no classes."""
