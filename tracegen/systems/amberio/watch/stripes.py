"""The guards of spec/striping/Striping.tla, in Python.

Marks and pins are in one process's memory, and all else that an event relies on is among its causes. So each file is
judged by itself, in its own order.
"""

from collections.abc import Iterator

from tracegen.systems.amberio.codes import Copy
from tracegen.systems.amberio.watch.events import Files, OfStripe


def judge(files: Files) -> Iterator[tuple[OfStripe, str]]:
    """Each event that breaks a guard, with that guard."""
    for lines in files.values():
        process = _Process(files)
        for event in lines:
            if isinstance(event, OfStripe) and (guard := process.take(event)):
                yield event, guard


class _Process:
    def __init__(self, files: Files) -> None:
        self._files = files
        self._marks: dict[tuple[str, int], object] = {}
        self._admits: set[tuple[str, object]] = set()
        self._pins: dict[str, set[object]] = {}

    def take(self, event: OfStripe) -> str:
        kind, pins = type(event).__name__, self._pins.setdefault(event.stripe, set())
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

    def _guards(self, kind: str, event: OfStripe, pins: set[object]) -> Iterator[tuple[str, bool]]:
        code, counted = event.code, set(event.counted)
        if kind in ("CollectShard", "RetireShard"):
            yield r"<<t, s>> \in marks", self._marks.get((event.stripe, event.index)) == event.task
        if kind == "StoreStripe":
            yield r"counted \subseteq Of(t, seen)", counted <= self._told(event, "StoreShard")
            yield "IsDurable(c, counted)", code.survives(counted, min(code.tolerance, 1))
        elif kind == "AdmitStripe":
            yield r"<<t, r>> \in pins", event.task in pins
            yield r"counted \subseteq Of(t, seen)", counted <= self._told(event, "FindShards")
            yield "Decodable(c, IndexesOf(counted))", code.survives(counted, 0)
        elif kind == "NameStripe":
            yield r"<<t, r>> \in admits", (event.stripe, event.task) in self._admits
        elif kind == "RebuildShards":
            known = code.mended(index for _, index in event.sources)
            yield "CanRebuild(c, IndexesOf(sources), wanted)", known >= {*event.indexes} or code.is_decodable(known)
        elif kind == "DenyStripe":
            yield r"{p \in pins : p[2] = r} = {}", not pins
        elif kind == "CollectShard":
            denied = {cause.node for cause in self._causes(event, "DenyStripe")}
            yield r"replicas \subseteq Of(t, denied)", denied >= {*event.replicas}
        elif kind == "RetireShard":
            yield r"s \notin target", (event.node, event.index) not in event.target
            yield "IsWhole(c, target, nodes)", code.is_whole(event.target, event.nodes)
            yield r"target \subseteq Of(t, verified)", self._told(event, "VerifyShards") >= {*event.target}

    def _told(self, event: OfStripe, kind: str) -> set[Copy]:
        return {(cause.node, index) for cause in self._causes(event, kind) for index in cause.shards}

    def _causes(self, event: OfStripe, kind: str) -> Iterator[OfStripe]:
        for name, _, seq in (cause.rpartition(".") for cause in event.cause):
            for cause in self._files.get(name, [])[int(seq) - 1 : int(seq)]:
                if type(cause).__name__ == kind and (cause.stripe, cause.task) == (event.stripe, event.task):
                    yield cause
