"""The replays that can be asked: one trace under a manifest, or one log under a trace module."""

import json
from array import array
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple, Protocol

from checker.errors import CannotCheck
from checker.replay import path, search
from checker.replay.actions_taken import spec_actions
from checker.replay.evaluate import Words
from checker.replay.explain import one_line
from checker.replay.path import Moment
from checker.replay.replay import Replay
from checker.support import terminal
from checker.tla import tlc_config
from checker.tla.actions import Disjunct, named_actions
from checker.tla.literals import as_json, with_model_values
from checker.tla.tla_source import Source
from checker.tla.tla_value import Decode, Shape, parse, parse_shape
from checker.tla.tlc import TlcResult
from checker.trace.load import Traces
from checker.trace_module.log import Log
from checker.trace_module.module import TraceModule
from checker.trace_module.refusal import promises_of
from checker.trace_module.search import POSITION, Additions, Outcome, run_tlc

NEAREST_SHOWN: Final = 2


class Walk(NamedTuple):
    """The states of a behaviour from some event on, and the error that has ended it, if any."""

    moments: list[Moment]
    error: str


class Violation(NamedTuple):
    """The position of the event with which a behaviour breaks an invariant or a property, and the name of that."""

    position: int
    name: str


class Subject(Protocol):
    """A replay, and the event in question.

    Attributes:
        position: The event's position, from 1.
        window: The lowest and highest cursor that the states just before and after the event may have.
        actions: The actions of the spec.
        shapes: The shape of each variable whose numbers `decode` turns back into logged values.
        notes: Sentences about the behaviour that the walks follow.
        violation: The violation at which that behaviour ends, as far as it is known.
    """

    position: int
    window: tuple[int, int]
    source: Source
    variables: list[str]
    actions: list[Disjunct]
    shapes: dict[str, Shape]
    decode: Decode
    notes: list[str]
    violation: Violation | None

    def describe(self, position: int) -> str:
        """Return a line with the id, the kind and the fields of an event."""

    def raw(self) -> str:
        """Return the event's line of the log."""

    def walk(self, first: int, last: int, expressions: Sequence[str], timeout_s: float | None) -> Walk:
        """Follow the same behaviour in each call, and evaluate expressions while the cursor is in this range."""


class OfManifest:
    """The replay of one key's events, whose indices are in `behaviour`, up to or beyond the event at `position`."""

    def __init__(
        self, replay: Replay, key: int, behaviour: "array[int]", position: int, violation: Violation | None
    ) -> None:
        manifest, driver, intervals = replay.manifest, replay.driver, replay.traces.open_order
        if (own := driver.behaviour) is None:
            raise CannotCheck("the trace module's SPECIFICATION must have the form Init /\\ [][Next]_variables")
        self._replay, self._behaviour, self._own = replay, behaviour, own
        self.position, self.variables = position, driver.variables
        self.source = driver.source.without(tlc_config.assignments(driver.config))
        self.actions, self.notes = spec_actions(replay), list[str]()
        self.window, self.violation = (position, position + 1), violation
        if intervals:
            early = intervals.windows(behaviour)[position - 1].early
            self.window = position - early, position + 1 + len(intervals.open_after(behaviour, position))
        # Later events decide which behaviour fits, if there are several.
        is_whole = (
            driver.is_search or manifest.branching or bool(manifest.checkpoint and manifest.checkpoint.reads_ahead)
        )
        indices = behaviour if is_whole else behaviour[:position]
        self._packed = replay.packer.pack(key, indices, replay.packer.records(indices))
        self.decode: Decode = Words(replay.packer).decode
        self.shapes = {name: parse_shape(text, manifest.shapes) for name, text in manifest.state.items()}
        self._config = driver.pruning
        self._goal: int | None = None

    def describe(self, position: int) -> str:
        return terminal.one_line(one_line(self._replay, self._behaviour[position - 1]))

    def raw(self) -> str:
        return self._replay.traces.raw_lines([self._behaviour[self.position - 1]])[0]

    def walk(self, first: int, last: int, expressions: Sequence[str], timeout_s: float | None) -> Walk:
        if spec := self._replay.manifest.spec:
            converted = (with_model_values(each, spec.model_values) for each in expressions)
            expressions = [f"LET e == TraceEvent({self.position}) IN\n{each}" for each in converted]
        outcome = self._run(first, last, expressions, timeout_s)
        if self._goal is None and self._replay.driver.is_search and outcome.error is None:
            self._goal = search.furthest(outcome.printed).get(1, 0) + 1
            is_refused = self._goal >= self._reached(outcome)
            if is_refused and any(search.PRUNED.found_in(outcome.printed)):
                outcome = self._past_broken_promise(first, last, expressions, timeout_s) or outcome
            elif not is_refused:
                self._goal = len(self._packed.rows) + 1
            self.notes.append("several behaviours may fit the events, and this is the first that TLC has found")
        return _walked(outcome)

    def _past_broken_promise(
        self, first: int, last: int, expressions: Sequence[str], timeout_s: float | None
    ) -> TlcResult | None:
        """Search once more without invariants and properties, and keep to that behaviour if it gets further."""
        assert self._goal is not None
        before = self._config, self._goal
        self._config, self._goal = self._replay.driver.constants + search.WITHOUT_PROMISES, self._goal + 1
        if self._reached(outcome := self._run(first, last, expressions, timeout_s)) >= self._goal:
            self.violation = self.violation or Violation(self._goal - 1, "an invariant or a property")
            return outcome
        self._config, self._goal = before
        return None

    def _reached(self, outcome: TlcResult) -> int:
        return max((each.cursor for each in _walked(outcome).moments), default=0)

    def _run(self, first: int, last: int, expressions: Sequence[str], timeout_s: float | None) -> TlcResult:
        is_search = self._replay.driver.is_search
        visiting = path.visiting(path.SEARCHING if is_search else path.Progress(), str(first), str(last), expressions)
        ending = f"(cursor >= {self._goal} => TraceEnd) /\\ " if self._goal else ""
        definitions = f"{visiting}\nInit__ == {self._own.init}\nNext__ == Visit__ /\\ {ending}{self._own.step}"
        config = f"{self._config}INIT Init__ NEXT Next__\n"
        return self._replay.run_beside(
            [self._packed], "Question", definitions, config, timeout_s, extends_config=False
        )[0]


class OfModule:
    """The replay of a log by a trace module. Events are numbered as the module counts them."""

    def __init__(self, module: TraceModule, log: Log, outcome: Outcome, position: int) -> None:
        if position > (outcome.refused_at or outcome.length):
            end = f"event {outcome.refused_at:,} is refused" if outcome.refused_at else f"it has {outcome.length:,}"
            raise CannotCheck(f"the replay does not get to event {position:,}, because {end}")
        self._module, self._log, self._event = module, log, outcome.events.get(position)
        self.violation = Violation(outcome.refused_at or 1, outcome.broken) if outcome.broken else None
        if outcome.broken and len(outcome.path) < 2:
            raise CannotCheck(f"the initial state violates {outcome.broken}; `checker verify` shows it")
        self.position, self.window, self.source = position, (position, position + 1), module.source
        self.variables = list(module.source.variables)
        relation = module.source.named("Next") if "Next" in module.source.levels else module.next
        self.actions = named_actions(module.source, relation)
        self.shapes, self.notes = dict[str, Shape](), list[str]()
        self.decode: Decode = lambda domain, number: str(number)

    def describe(self, position: int) -> str:
        return f"event {position}"

    def raw(self) -> str:
        """Return the event as the module has it, because the module may leave records out."""
        return json.dumps(as_json(parse(self._event)), ensure_ascii=False) if self._event else ""

    def walk(self, first: int, last: int, expressions: Sequence[str], timeout_s: float | None) -> Walk:
        visiting = path.visiting(path.Progress("1", POSITION), str(first), str(last), expressions)
        additions = Additions(visiting, "(Visit__ = TRUE)", at_end="(Visit__ = TRUE)", prints_events=False)
        if self.violation:  # TLC does not explore the state that violates it
            promises = promises_of(self._module, self.violation.name)
            kept = [self.source.printer.operand(each) + "'" * is_invariant for each, is_invariant in promises]
            arrival = path.arriving(POSITION, expressions if last >= self.violation.position else ())
            additions = replace(
                additions, after="(IF " + " /\\ ".join(kept or ["TRUE"]) + f" THEN TRUE ELSE {arrival})"
            )
        return _walked(run_tlc(self._module, self._log, timeout_s, additions))


def located(traces: Traces, behaviours: Sequence["array[int]"], event: str, key: str | None) -> tuple[int, int]:
    """Return the number of the key, and the position from 1, of the event with an id, a place or a position.

    Raises CannotCheck if there is no such event, or if it takes a key to tell which is meant.
    """
    if key is not None and key not in traces.keys:
        raise CannotCheck(f"no event has the key {key!r}")
    keys = range(len(behaviours)) if key is None else [traces.keys.index(key)]
    if event.isdecimal():
        if len(keys) > 1:
            raise CannotCheck(f"the run has {len(keys):,} keys; add --key, or name the event by its file and line")
        if not 0 < int(event) <= len(behaviours[keys[0]]):
            raise CannotCheck(f"there is no event {event}; the trace has {len(behaviours[keys[0]]):,}")
        return keys[0], int(event)
    file, _, line = event.rpartition(":")
    same_file: list[tuple[int, str]] = []
    for number in keys:
        for position, index in enumerate(behaviours[number], 1):
            place = traces.place(index)
            if event in (traces.id(index), place) or place.endswith(f"/{event}"):
                return number, position
            if f"/{place}".rpartition(":")[0].endswith(f"/{file}") and line.isdecimal():
                same_file.append((abs(int(place.rpartition(":")[2]) - int(line)), traces.id(index)))
    nearest = ", ".join(each for _, each in sorted(same_file)[:NEAREST_SHOWN])
    example = traces.id(next(each[0] for each in behaviours if each))
    advice = f"write it like {example}, or give its position"
    advice = f"the manifest may ignore that line, and the nearest are {nearest}" if nearest else advice
    raise CannotCheck(f"{event} is no event of this spec; {advice}")


def _walked(outcome: TlcResult) -> Walk:
    return Walk(path.paths(outcome.printed).get(1, []), outcome.error or "")
