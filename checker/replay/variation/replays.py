"""Replays altered traces of a manifest: first by the rules on causes, and then many at once in one TLC."""

import time
from array import array
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, chain
from typing import Any, Final

import msgspec
from msgspec import UNSET

from checker.errors import CannotCheck
from checker.replay.driver import Driver
from checker.replay.replay import Replay
from checker.replay.variation.changes import Change, Changes, Event, Sampling, Variant
from checker.replay.variation.engine import Result
from checker.tla import counterexample, tlc_config
from checker.tla.marks import Mark
from checker.trace.causes import CauseRules
from checker.trace.load import Traces
from checker.trace.manifest import Domain
from checker.trace.pack import PackedTrace, Record, kind_of

SEARCHED_EVENTS_MAX: Final = 20_000
"""The number of a run's events among which those to alter are chosen."""
BATCH_EVENTS: Final = 5_000
"""The number of events at which a run of TLC takes no further traces. It bounds the work that an error wastes."""
_AT: Final = Mark("visited")


class RunSubject:
    """The traces of a finished replay that has accepted all of them, as an `engine.Subject`.

    `budget_s` limits the total time of all further replays. If `is_batched` is false, each trace gets its own TLC.
    """

    def __init__(
        self, replay: Replay, sampling: Sampling, budget_s: float | None = None, *, is_batched: bool = True
    ) -> None:
        self._batch_events = BATCH_EVENTS if is_batched else 0
        self._replay = replay
        self._end_s = budget_s and time.monotonic() + budget_s
        self._logged: dict[int, tuple[Event, Record]] = {}
        self._causes = _AlteredCauses(replay)
        if replay.manifest.checkpoint and replay.manifest.checkpoint.reads_ahead:
            sampling = sampling._replace(following=None)
        behaviours = [replay.behaviour(key) for key in range(len(replay.traces.keys))]
        intervals = replay.traces.open_order
        may_swap = intervals.may_swap if intervals else lambda first, second: False
        self.changes = Changes(
            [self._events(each) for each in _searched(replay.traces, behaviours)], sampling, self._declared, may_swap
        )

    def replay(self, variants: Iterator[Variant]) -> Iterator[tuple[Variant, Result | str]]:
        """Replay variants in one run of TLC. See `engine.Subject`."""
        batch: dict[Variant, PackedTrace] = {}
        events = 0
        for variant in variants:
            if isinstance(packed := self._packed(variant), Result):
                yield variant, packed
                continue
            batch[variant] = packed
            if (events := events + len(packed.rows)) >= self._batch_events:
                break
        if not batch:
            return
        accepted, refused = self._run(list(batch.values()))
        for number, variant in enumerate(batch, start=1):
            if number in refused or number in accepted:
                yield variant, Result.REFUSED if number in refused else Result.ACCEPTED

    def _run(self, packed: Sequence[PackedTrace]) -> tuple[set[int], set[int]]:
        """Return the numbers, from 1, of the accepted and of the refused traces.

        An error or a violated property refuses its trace, and stops TLC, so that other traces may be in neither set.
        Raises CannotCheck if no trace is to blame, as after a timeout.
        """
        left_s = self._end_s and self._end_s - time.monotonic()
        if left_s is not None and left_s <= 0:
            raise CannotCheck("the time for altered traces is over")
        module, config = _watching(self._replay.driver)
        outcome, _ = self._replay.run_beside(packed, "TraceVariants", module, config, left_s, extends_config=False)
        visited = [(number, int(cursor)) for number, cursor in _AT.found_in(outcome.printed)]
        reached = dict(sorted(visited))
        accepted = {number for number, cursor in reached.items() if cursor > len(packed[number - 1].rows)}
        if outcome.exit_code == 0 and outcome.finished:
            return accepted, reached.keys() - accepted
        if len(packed) == 1 and not outcome.is_exhausted:
            return set(), {1}
        if outcome.is_exhausted or not visited:
            raise CannotCheck(f"TLC did not finish: {outcome.error}")
        states = [each.values for each in counterexample.parse(outcome.behaviour).steps if "trace" in each.values]
        stopped = int(states[-1]["trace"]) if states else visited[-1][0]
        # Without choices, a breadth-first search advances all traces together.
        passed = 0 if self._replay.manifest.branching or self._replay.driver.is_search else max(reached.values()) - 1
        return accepted, {stopped} | ({number for number, cursor in reached.items() if cursor < passed} - accepted)

    def _events(self, indices: "array[int]") -> list[Event]:
        for index, record in zip(indices, self._replay.packer.records(indices), strict=True):
            kind, fields = kind_of(record), {}
            for name, value in msgspec.structs.asdict(record).items():
                if value is not UNSET and (name != "node" or len(self._replay.traces.nodes) > 1):
                    fields[name] = list(value) if self._domain(kind, name).type in ("set", "list") else value
            self._logged.setdefault(index, (Event(kind, fields, index), record))
        return [self._logged[index][0] for index in indices]

    def _domain(self, kind: str, path: str) -> Domain:
        manifest, name = self._replay.manifest, path.removesuffix("[]")
        return manifest.domains[manifest.kinds[kind].fields.get(name, "node" if name == "node" else "value")]

    def _declared(self, change: Change, value: Any) -> Iterable[Any]:
        nodes = self._replay.traces.nodes
        match (domain := self._domain(change.kind, change.path)).type:
            case "enum":
                return domain.values
            case "symbol":
                return [f"{value}?"]
            case "pair":
                return [(value[0] + 1 if value else 1, node) for node in nodes]
            case "set" if value == []:
                return [[node] for node in nodes]
            case _:
                return nodes if value in nodes else ()

    def _packed(self, variant: Variant) -> PackedTrace | Result:
        """Encode a variant for TLC, or return its result if that is clear without TLC."""
        indices = array("l", (each.id for each in variant.events))
        try:
            records = list(map(self._record, variant.events))
            later = self._overlapping(variant)
            packed = self._replay.packer.pack(
                variant.trace, indices + later, records + self._replay.packer.records(later)
            )
        except (CannotCheck, msgspec.ValidationError):  # the manifest's own types say nothing about the spec
            return Result.VOID
        packed.optional = max(packed.optional, len(later))
        return self._causes.result(variant.trace, indices, records) or packed

    def _overlapping(self, variant: Variant) -> "array[int]":
        """Return the events after the part of a trace from which a variant was made, which may come before its end."""
        behaviour = self._replay.behaviour(variant.trace)
        later = self._replay.packer.prefix(behaviour, variant.end)[variant.end :]
        return array("l", map(behaviour.__getitem__, later))

    def _record(self, event: Event) -> Record:
        logged, record = self._logged[event.id]
        if event is logged:
            return record
        fields = msgspec.structs.asdict(record) | event.fields
        for name, value in fields.items():
            match self._domain(event.kind, name).type:
                case "int":
                    fields[name] = max(value, 0)
                case "set":
                    fields[name] = list(dict.fromkeys(value))
        return msgspec.convert(fields, type(record))


class _AlteredCauses(Traces):
    """The kinds, nodes and causes of one altered trace at a time, in which the index of an event is its position.

    The causes are those that a consistent liar would log: none is a dropped event, or on a node that is not counted.
    """

    def __init__(self, replay: Replay) -> None:
        super().__init__(replay.manifest, replay.traces.nodes)
        self.files = replay.traces.files
        self._replay = replay
        self._rules = CauseRules(replay.manifest, self)
        self._nodes: list[str] = []

    def node(self, index: int) -> str:
        return self._nodes[index]

    def result(self, key: int, indices: "array[int]", records: Sequence[Record]) -> Result | None:
        """Return the result of an altered trace if its causes decide it, and otherwise None."""
        real, of_key = self._replay.traces, set(self._replay.behaviour(key)[:SEARCHED_EVENTS_MAX])
        foreign = sorted({cause for index in indices for cause in real.causes_of(index)} - of_key)
        every = [*indices, *foreign]
        places = {index: place for place, index in reversed(list(enumerate(every)))}
        self._nodes = [*(record.node for record in records), *map(real.node, foreign)]
        causes = []
        for place, record in enumerate(records):
            own = [places[cause] for cause in real.causes_of(indices[place]) if cause in places]
            if counted := self._replay.manifest.kinds[kind_of(record)].causes.each:
                own = [cause for cause in own if real.node(every[cause]) in getattr(record, counted)]
            if place + 1 in own and place + 1 < len(records):
                # On one node, a cause after its effect is a cycle. Otherwise the checker restores the order.
                return Result.REFUSED if self._nodes[place + 1] == record.node else Result.VOID
            causes.append(own)
        self.kind = array("B", (real.kind[index] for index in every))
        self.source = array("H", (real.source[index] for index in every))
        self.causes = array("l", chain.from_iterable(causes))
        self.cause_first = array("l", accumulate(map(len, causes), initial=0))
        return Result.REFUSED if self._rules.first_broken(array("l", range(len(records))), records) else None


def _watching(driver: Driver) -> tuple[str, str]:
    """Return TLA+ definitions and a configuration that print each position, and go on after a violated invariant."""
    if (own := driver.behaviour) is None:
        raise CannotCheck("the trace module's SPECIFICATION must have the form Init /\\ [][Next]_variables")
    module = f"Init__ == trace \\in 1..Len(Traces) /\\ {_AT.print('trace')} /\\ {own.init}\n"
    module += f"Next__ == {_AT.print('trace', 'cursor')} /\\ {own.step}"
    config = tlc_config.without(driver.config, "SPECIFICATION", "INIT", "NEXT", "INVARIANT")
    config += "".join(f"CONSTRAINT {name}\n" for name in tlc_config.names(driver.config, "INVARIANT"))
    return module, f"{config}INIT Init__\nNEXT Next__\n"


def _searched(traces: Traces, behaviours: Sequence["array[int]"]) -> Iterator["array[int]"]:
    """Yield the part of each trace in which to alter events. Beyond the limit, only a new kind of event counts."""
    left, seen = SEARCHED_EVENTS_MAX, set[int]()
    for indices in behaviours:
        kinds = [traces.kind[index] for index in indices[:SEARCHED_EVENTS_MAX]]
        yield indices[: len(kinds) if left > 0 or not seen.issuperset(kinds) else 0]
        left -= len(kinds)
        seen.update(kinds)
