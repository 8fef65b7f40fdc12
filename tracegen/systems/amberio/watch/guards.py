"""The guards of the smaller specs: Grants.tla (read leases), Locks.tla (object lock) and Striping.tla."""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

import msgspec

from checker.trace.load import Traces
from checker.trace.pack import Record
from checker.verdict import Anomaly
from impl.protocol.events import Guard
from tracegen.systems.amberio.codes import Copy, Shape
from tracegen.systems.amberio.watch.register import Action

GRANT_MS: Final = 1100
_CHANGES: Final = frozenset(("Accept", "Claim", "Adopt", "Copy", "Rejoin"))


class Grants:
    """The read leases of one path: a replica takes no head while it has granted one."""

    def __init__(self) -> None:
        self._holders: dict[str, set[str]] = {}

    def actions(self) -> dict[str, Action]:
        return {"Grant": self._grant, "Recall": self._recall}

    def broken(self, event: Record, kind: str) -> str:
        return "MayChange(r)" if event.node in self._holders and kind in _CHANGES else ""

    def _grant(self, event: Record) -> str:
        self._holders.setdefault(event.node, set()).add(event.holder)
        return ""

    def _recall(self, event: Record) -> str:
        holders = self._holders.pop(event.node, set())
        is_over = holders.issubset(event.released) or event.waited_ms >= GRANT_MS
        return "" if is_over else r"Holders(r) \ released # {} => othersExpired"


def check_locks(traces: Traces) -> Iterator[Anomaly]:
    """Each decision of object lock that differs from the spec's."""
    for index in traces.of_kinds({"Guard"}):
        event = msgspec.json.decode(traces.line(index), type=Guard)
        is_bypassed = event.bypass and event.was_mode == "GOVERNANCE"
        binds = event.was_mode != "none" and event.quorum_time_ms < event.was_until_ms and not is_bypassed
        extends = event.mode == event.was_mode and event.until_ms >= event.was_until_ms
        may_remove, may_relock = not event.was_held and not binds, not binds or extends
        guard, is_allowed = ("MayRemove", may_remove) if event.removes else ("MayRelock", may_relock)
        if event.is_allowed != is_allowed:
            yield Anomaly(guard, f"Guard {traces.id(index)} of {event.path} does not follow {guard}", key=event.path)


def check_stripes(traces: Traces, kinds: Collection[str]) -> Iterator[Anomaly]:
    """Each event of these kinds that breaks a guard.

    GC marks and pins are in one process's memory, and all else that an event relies on is among its causes. So each
    file is checked by itself, in its own order.
    """
    indices = traces.of_kinds(kinds)
    by_id = {traces.id(index): msgspec.json.decode(traces.line(index), type=_StripeEvent) for index in indices}
    processes = [_Process(by_id) for _ in traces.files]
    for index, (event_id, event) in zip(indices, by_id.items(), strict=True):
        if guard := processes[traces.source[index]].take(event):
            yield Anomaly(guard, f"{event.event} {event_id} of {event.stripe}: not {guard}", key=event.stripe)


class _StripeEvent(msgspec.Struct, gc=False, kw_only=True):
    """An event of a stripe, with the fields of all their kinds."""

    event: str
    node: str
    stripe: str
    task: tuple[str, int, int]
    cause: tuple[str, ...]
    index: int = -1
    indexes: tuple[int, ...] = ()
    code: Shape = Shape(1, 0, 0)
    counted: tuple[tuple[str, int], ...] = ()
    on_disks: tuple[tuple[str, int], ...] = ()
    sources: tuple[tuple[str, int], ...] = ()
    target: tuple[tuple[str, int], ...] = ()
    replicas: tuple[str, ...] = ()
    nodes: int = 0

    @property
    def shards(self) -> tuple[int, ...]:
        return self.indexes if self.index < 0 else (self.index,)


class _Process:
    def __init__(self, by_id: Mapping[str, _StripeEvent]) -> None:
        self._by_id = by_id
        self._marks: dict[tuple[str, int], object] = {}
        self._admits: set[tuple[str, object]] = set()
        self._pins: dict[str, set[object]] = {}

    def take(self, event: _StripeEvent) -> str:
        kind, pins = event.event, self._pins.setdefault(event.stripe, set())
        guard = next((text for text, holds in self._guards(kind, event, pins) if not holds), "")
        if kind == "PinStripe":
            pins.add(event.task)
        elif kind == "AdmitStripe":
            self._admits.add((event.stripe, event.task))
        elif kind == "UnpinStripe":
            self._admits.discard((event.stripe, event.task))
            pins.discard(event.task)
        elif kind == "MarkShard":
            self._marks[event.stripe, event.index] = event.task
        elif kind != "RebuildShards":
            for index in event.shards:
                self._marks.pop((event.stripe, index), None)
        return guard

    def _guards(self, kind: str, event: _StripeEvent, pins: set[object]) -> Iterator[tuple[str, bool]]:
        code, counted = event.code, set(event.counted)
        if kind in ("CollectShard", "RetireShard"):
            yield r"<<t, s>> \in marks", self._marks.get((event.stripe, event.index)) == event.task
        if kind == "StoreStripe":
            yield r"counted \subseteq Of(t, seen)", counted <= self._reported(event, "StoreShard")
            yield "IsDurable(c, counted)", code.survives(counted, min(code.tolerance, 1))
        elif kind == "StoreOnDisks":
            yield r"counted = {n} \X Indexes(c)", counted == {(event.node, index) for index in range(code.width)}
            yield r"counted \subseteq Of(t, seen)", counted <= self._reported(event, "StoreShard")
            yield "IsDurable(c, onDisks)", code.survives(event.on_disks, min(code.tolerance, 1))
        elif kind == "AdmitStripe":
            yield r"<<t, r>> \in pins", event.task in pins
            yield r"counted \subseteq Of(t, seen)", counted <= self._reported(event, "FindShards")
            yield "Decodable(c, IndexesOf(counted))", code.survives(counted, 0)
        elif kind == "NameStripe":
            yield r"<<t, r>> \in admits", (event.stripe, event.task) in self._admits
        elif kind == "RebuildShards":
            known = code.locally_recoverable(index for _, index in event.sources)
            yield "CanRebuild(c, IndexesOf(sources), wanted)", known >= {*event.indexes} or code.is_decodable(known)
        elif kind == "DenyStripe":
            yield r"{p \in pins : p[2] = r} = {}", not pins
        elif kind == "CollectShard":
            denied = {cause.node for cause in self._causes(event, "DenyStripe")}
            yield r"replicas \subseteq Of(t, denied)", denied >= {*event.replicas}
        elif kind == "RetireShard":
            yield r"s \notin target", (event.node, event.index) not in event.target
            yield "IsWhole(c, target, nodes)", code.is_whole(event.target, event.nodes)
            yield r"target \subseteq Of(t, verified)", self._reported(event, "VerifyShards") >= {*event.target}

    def _reported(self, event: _StripeEvent, kind: str) -> set[Copy]:
        return {(cause.node, index) for cause in self._causes(event, kind) for index in cause.shards}

    def _causes(self, event: _StripeEvent, kind: str) -> Iterator[_StripeEvent]:
        for cause in filter(None, map(self._by_id.get, event.cause)):
            if (cause.event, cause.stripe, cause.task) == (kind, event.stripe, event.task):
                yield cause
