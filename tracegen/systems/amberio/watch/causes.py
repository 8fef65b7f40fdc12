"""The rules of spec/register.toml on causes: which events may cause a message, and that it arrives as it was sent."""

from operator import attrgetter
from typing import Any, Final

from tracegen.systems.amberio.watch import events
from tracegen.systems.amberio.watch.events import Files

_PAIRS: Final[dict[tuple[type, type], tuple[tuple[str, ...], tuple[str, ...]]]] = {
    (events.Promise, events.Prepare): (("ballot",), ("ballot",)),
    (events.Propose, events.Promise): (("ballot",), ("ballot",)),
    (events.Propose, events.Accept): (("ballot",), ("next",)),
    (events.Propose, events.Claim): (("ballot",), ("next",)),
    (events.Accept, events.Propose): (("ballot", "next", "generation", "etag", "deleted", "versions"),) * 2,
    (events.Accept, events.Claim): (("ballot", "next", "generation", "etag", "deleted", "versions"),) * 2,
    (events.Accept, events.Rejoin): (("ballot", "generation", "etag", "deleted", "versions"),) * 2,
    (events.Adopt, events.Report): (
        ("read", "ballot", "generation"),
        ("read", "was_accepted", "was_generation"),
    ),
    (events.Copy, events.Report): (("read", "ballot", "generation"), ("read", "was_accepted", "was_generation")),
    (events.Refuse, events.Prepare): (("ballot",), ("ballot",)),
    (events.Refuse, events.Propose): (("ballot",), ("ballot",)),
    (events.Refuse, events.Claim): (("ballot",), ("ballot",)),
    (events.Refuse, events.Rejoin): (("ballot",), ("ballot",)),
    (events.Acknowledge, events.Accept): (("ballot", "generation"),) * 2,
    (events.Acknowledge, events.Claim): (("ballot", "generation"),) * 2,
    (events.Collect, events.Report): (("read",), ("read",)),
    (events.FenceDisk, events.Lose): (("of",), ("node",)),
    (events.Gather, events.FenceDisk): (("node",), ("of",)),
    (events.Notify, events.Gather): (("read",), ("read",)),
    (events.Back, events.Notify): (("read",), ("read",)),
    (events.Rejoin, events.Promise): (("ballot",), ("ballot",)),
    (events.Read, events.Report): (("read", "accepted", "generation"), ("read", "was_accepted", "was_generation")),
    (events.Probe, events.Read): (("accepted", "generation"),) * 2,
    (events.Probe, events.Acknowledge): (("accepted", "generation"), ("ballot", "generation")),
    (events.Probe, events.Ship): (("found_generation",), ("generation",)),
    (events.Ship, events.Probe): (
        ("generation", "deleted", "found_present", "found_generation", "condition_etag"),
        ("generation", "deleted", "found_present", "found_generation", "found_etag"),
    ),
    (events.Shipped, events.Ship): (("generation",),) * 2,
    (events.Confirm, events.Shipped): (("generation",),) * 2,
    (events.Confirm, events.Probe): ((), ()),
    (events.Confirm, events.Confirm): (("generation", "is_finalized"),) * 2,
    (events.Confirm, events.Finalize): (("generation",),) * 2,
    (events.Confirm, events.Promise): ((), ()),
    (events.Confirm, events.Report): ((), ()),
    (events.Finalize, events.Probe): ((), ()),
    (events.Invalidate, events.Probe): ((), ()),
    (events.Respond, events.Acknowledge): (("generation",),) * 2,
    (events.Respond, events.Shipped): ((), ()),
    (events.Respond, events.Probe): ((), ()),
}
"""The kinds of events that may cause each kind, and the fields that must be equal in both."""


def _nothing(event: Any) -> tuple[()]:
    return ()


EVERYWHERE: Final = ""
"""The path of events that concern all paths. No real path is empty."""

_GETTERS: Final = {
    kinds: (attrgetter(*own), attrgetter(*other)) if own else (_nothing, _nothing)
    for kinds, (own, other) in _PAIRS.items()
}
_ONE_CAUSE: Final = frozenset(
    (
        *(events.Promise, events.Accept, events.Adopt, events.Refuse, events.FenceDisk, events.Notify),
        *(events.Ship, events.Shipped, events.Confirm, events.Finalize, events.Invalidate),
    )
)
_PARTS: Final[dict[type, tuple[tuple[frozenset[type], str], ...]]] = {
    events.Probe: (
        (frozenset((events.Read, events.Acknowledge)), ""),
        (frozenset((events.Ship,)), "found_generation"),
    ),
    events.Respond: ((frozenset((events.Acknowledge,)), ""), (frozenset((events.Shipped, events.Probe)), "")),
}
"""These events need one cause for each entry; if an entry names a field, only if that field is set."""

_OF_ANY_NODE: Final = frozenset(
    (
        (events.Probe, events.Ship),
        *((events.Confirm, later) for later in (events.Confirm, events.Finalize, events.Promise, events.Report)),
    )
)
"""Events about the archive are caused by events of the same node, with these exceptions."""

_OF_THE_ARCHIVE: Final = frozenset(
    (events.Probe, events.Ship, events.Shipped, events.Confirm, events.Finalize, events.Invalidate, events.Respond)
)
_CAUSE_EACH_COUNTED: Final = frozenset(
    (
        *(events.Propose, events.Acknowledge, events.Read, events.Collect),
        *(events.Gather, events.Back, events.Rejoin, events.Copy),
    )
)


class Causes:
    """Checks the causes of each event of a path, and that each message arrives as it was sent."""

    def __init__(self, path: str, files: Files) -> None:
        self._path = path
        self._files = files
        self._named: set[str] = set()

    def broken(self, event: Any, kind: type) -> str:
        named = event.cause
        if not named:
            wants = len(event.counted) if kind in _CAUSE_EACH_COUNTED else int(kind in _ONE_CAUSE or kind in _PARTS)
            return f"causes: it has none, of {wants}" if wants else ""
        causes = []
        for cause in named:
            name, _, seq = cause.rpartition(".")
            causes.append(self._files[name][int(seq) - 1])
        if kind in _ONE_CAUSE:
            if len(causes) != 1:
                return f"causes: it has {len(causes)}, of 1"
        elif kind in _PARTS:
            if not _has_parts(event, kind, causes):
                return "causes: one for each of its parts"
        elif kind not in _CAUSE_EACH_COUNTED:
            return "causes: it may have none"
        elif len(causes) != len(event.counted) or {cause.node for cause in causes} != set(event.counted):
            return "causes: one on each node that is counted"
        for cause in causes:
            getters = _GETTERS.get((kind, type(cause)))
            if getters is None or cause.path not in (self._path, EVERYWHERE):
                return f"causes: {cause.id}, {type(cause).__name__}, cannot be a cause of it"
            if kind in _OF_THE_ARCHIVE and cause.node != event.node and (kind, type(cause)) not in _OF_ANY_NODE:
                return f"causes: {cause.id} is of another node"
            if getters[0](event) != getters[1](cause):
                return f"carries: {cause.id} says something else"
        if kind in (events.Read, events.Collect, events.Copy):
            if not self._named.isdisjoint(named):
                return f"causes: a {kind.__name__} before it has named one of them"
            self._named.update(named)
        elif kind is events.Refuse and event.step != ("prepare" if type(causes[0]) is events.Prepare else "accept"):
            return f"carries: {causes[0].id} is no request to {event.step}"
        elif kind is events.Confirm:
            if event.by != _BY[type(causes[0])]:
                return f"carries: it is not by {event.by}"
            if type(causes[0]) is events.Finalize and not event.is_finalized:
                return f"carries: {causes[0].id} is finalized"
        return ""


def _has_parts(event: Any, kind: type, causes: list[Any]) -> bool:
    left = [type(cause) for cause in causes]
    for kinds, field in _PARTS[kind]:
        if field and not getattr(event, field):
            continue
        found = [each for each in left if each in kinds]
        if len(found) != 1:
            return False
        left.remove(found[0])
    return not left


_BY: Final[dict[type, str]] = {
    events.Shipped: "ship",
    events.Probe: "probe",
    events.Confirm: "learned",
    events.Finalize: "learned",
    events.Promise: "learned",
    events.Report: "learned",
}

_OPENED: Final = frozenset(
    (
        *(events.Promise, events.Claim, events.Accept, events.Adopt, events.Collect, events.Refuse, events.Report),
        *(events.Probe, events.Confirm, events.Finalize, events.Invalidate, events.Evict),
    )
)


class Begins:
    """After a restart, a process must trace what it read from disk, once, before any other event of an acceptor."""

    def __init__(self) -> None:
        self._open: set[tuple[str, int]] = set()

    def broken(self, event: Any, kind: type) -> str:
        process = (event.node, event.incarnation)
        if kind is events.Restart:
            if event.incarnation == 1 or process in self._open:
                return "begins: a Restart that is not the first word of a later incarnation"
        elif kind is events.Rejoin or kind is events.Drop:
            pass  # it states that what was on disk is lost
        elif kind not in _OPENED:
            return ""
        elif event.incarnation > 1 and process not in self._open:
            return "begins: no Restart before it"
        self._open.add(process)
        return ""
