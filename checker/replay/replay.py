"""Replays a run's traces through TLC: many traces per JVM, one JVM per core.

A trace is accepted only if TLC printed that it reached the trace's end; all others are refused. The run counts as
unchecked unless three more things hold: TLC ended normally, the number of distinct states matches the number of events,
and in each TLC a canary, a real trace with one corrupted field, was refused at exactly that event. If the
manifest allows branching, there may be more states than events. A violated invariant or property refuses its trace.
Only a generated trace module may do without a canary, because a log need not have any field to corrupt.

TLC stops with an error at a value of the wrong type, or outside a function's domain. That error refuses its trace, or
the canary, and the rest of the batch is then replayed again.

If a generated module searches for a behaviour (checker/replay/search.py), the states are not counted, and an error of
TLC gives no verdict: another branch may have avoided it.

A trace module must have the variables `trace` and `cursor`. A generated module extends it, and prints the results.
"""

import re
import tempfile
from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import TracebackType
from typing import Final, Self

from checker.errors import CannotCheck
from checker.replay import canary, search
from checker.replay.coverage import Coverage
from checker.replay.driver import STEP, Driver, driver_of
from checker.replay.trace_data import data_module
from checker.tla import tlc, tlc_config
from checker.tla.marks import Mark
from checker.tla.mismatch import mismatch
from checker.trace.behaviours import Segment, initial_events, segments_of
from checker.trace.causes import BrokenRule, CauseRules
from checker.trace.load import Traces
from checker.trace.manifest import GENERATED_MODULE, Manifest
from checker.trace.pack import PackedTrace, Packer, Record
from checker.trace.states import State, Symbols
from checker.verdict.scope import Detail, Release

BATCH_EVENTS_MAX: Final = 100_000
"""The target for the maximum number of events in one run of TLC. Larger batches cost memory and save no time."""

BATCH_EVENTS_MIN: Final = 2_000
"""The minimum number of events for each JVM when a replay is split. Below that, a JVM costs more than it saves."""

LOCATED_EVENTS_MAX: Final = 200_000
"""The limit on the events of refused traces that are replayed again to find where each trace was refused."""

MISMATCHES_MAX: Final = 10
"""The number of traces with unfitting values after which no batch is replayed again. Each costs a run of TLC."""

HEAP_MB: Final = 1024
HEAP_BYTES_AN_EVENT: Final = 8_000
"""An upper bound on TLC's memory for parsing one event. It sizes the heap for traces too long for HEAP_MB."""

NO_CANARY: Final = (
    "no trace has an event that the manifest's canaries could corrupt, so nothing shows that a wrong trace "
    "would be refused; log one of the fields in `canary`, or add one that is logged"
)

REPLAYED: Final = "TraceReplayed"
LOCATOR: Final = "Locate"
ENDING: Final = "Ending"
WATCHER: Final = "TraceWatched"

_ACCEPTED, _AT, _END = Mark("accepted"), Mark("at"), Mark("end")
_PRINT_AT: Final = _AT.print("trace", "cursor")
_REPORTS_ACCEPTANCE: Final = f"TraceEnded__ == cursor <= Len(Traces[trace]) \\/ {_ACCEPTED.print('trace')}"
_IN_INVARIANT = re.compile(r"Evaluating (?:invariant|action property) .* failed")
_GENERATED_POSITION = re.compile(rf"^\d+\. Line .* in (?:{GENERATED_MODULE}|{REPLAYED})\n?", re.MULTILINE)
_VARIABLE = re.compile(r"^/\\ (\w+) = (\d+)$", re.MULTILINE)


@dataclass(slots=True)
class Batch:
    """The traces that one run of TLC replays together.

    Attributes:
        folder: The scratch directory with the generated modules.
        events: The event indices of each trace.
        segments: The number of each trace among all segments of the replay.
        canary_segment: The number of the segment from which the canary was made.
        needs_canary: Whether the batch gives no verdict without a canary.
        is_stopped: Whether TLC stopped early at a refused event, so that its states do not count.
    """

    folder: Path
    events: list["array[int]"]
    segments: Sequence[int] = ()
    canary_segment: int = 0
    canary: PackedTrace | None = None
    """A prefix of one trace with its last event corrupted, which TLC must refuse. None if no event was suitable."""
    needs_canary: bool = True
    is_stopped: bool = False
    symbols: Sequence[Symbols] = ()


@dataclass(slots=True)
class Replayed:
    """The combined result of replaying all traces of a run with TLC.

    Attributes:
        refused: The position, from 0, of the first refused event of each refused key, by the key's number. The position
            is None if it was not searched for (see LOCATED_EVENTS_MAX).
        distinct: The number of distinct states that TLC found.
        expected: The number of states that TLC must find if each event was replayed exactly once.
        canary: Whether TLC refused each deliberately corrupted trace, as it must.
        is_stopped: Whether a refusal stopped the last TLC of a batch, whose canary and states then do not count. The
            refusal is in `Replay.broken_rules`.
        collision: TLC's highest estimate of the probability that two states had the same fingerprint.
        reasons: The reasons why the replay gives no verdict. Empty if it gives one.
        abandoned: The keys whose replay ended when TLC stopped at a violation, by the key of that violation.
        pruned: The refused keys in whose search a branch ended at an invariant or a property.
        ends: The final state of each accepted key, if the run is checked in pieces.
    """

    refused: dict[int, int | None] = field(default_factory=dict)
    distinct: int = 0
    expected: int = 0
    canary: bool = True
    is_stopped: bool = False
    collision: str = ""
    reasons: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    releases: set[Release] = field(default_factory=set)
    abandoned: dict[int, set[int]] = field(default_factory=dict)
    pruned: set[int] = field(default_factory=set)
    ends: dict[int, State] = field(default_factory=dict)


class Replay:
    """A replay of a run's traces against a spec, by up to `jvms` TLC processes that run in the background.

    Use the replay as a context manager, call `start`, and then call `finish` for the result. Leaving the context
    deletes the scratch files, and after an exception also kills TLC. `timeout_s` limits each run of TLC.
    """

    def __init__(
        self,
        manifest: Manifest,
        traces: Traces,
        tool: tlc.Replayer,
        *,
        jvms: int,
        timeout_s: float | None = None,
        driver: Driver | None = None,
    ) -> None:
        self.packer = Packer(manifest, traces)
        self.coverage = Coverage(manifest, traces)
        self.broken_rules: dict[int, BrokenRule] = {}
        self._rules = CauseRules(manifest, traces)
        self.manifest = manifest
        self.traces = traces
        self.driver = driver or driver_of(manifest)
        if traces.intervals:  # also without any overlap, so that a chance tie changes nothing else
            self.driver = self.driver.searching()
        self._tool = tool.depth_first() if self.driver.is_search else tool
        self._needs_canary = bool(manifest.canaries) or manifest.spec is None
        self._jvms = jvms
        self._timeout_s = timeout_s
        self._behaviours: Sequence[array[int]] = ()
        self._segments: list[Segment] = []
        self._refused: dict[int, int | None] = {}  # like Replayed.refused, but for segments
        self._mismatches = 0
        self._scratch = tempfile.TemporaryDirectory(prefix="checker-")
        self.pool = ThreadPoolExecutor(jvms)
        self._running: list[tuple[Batch, Future[tlc.TlcResult]]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is not None:
            for _, future in self._running:
                future.cancel()
            self._tool.stop()
        self.pool.shutdown(cancel_futures=True)
        self._scratch.cleanup()

    def start(self, behaviours: Sequence["array[int]"]) -> None:
        """Encode the traces in batches, and start TLC on each batch in the background as soon as it is ready.

        `behaviours` has the ordered event indices of each key. Raises CannotCheck if an event has an invalid field.
        """
        self._behaviours = behaviours
        for key, behaviour in enumerate(behaviours):
            if behaviour:
                self._segments.extend(segments_of(self.traces, self.manifest, key, behaviour))
        for numbers in _partition([len(segment.indices) for segment in self._segments], self._jvms):
            self._submit(numbers, needs_canary=self._needs_canary)

    def finish(self) -> Replayed:
        """Wait for all runs of TLC, and return which traces were refused and at which events.

        Errors that TLC reports go into the result's `reasons`. Raises CannotCheck if TLC cannot be run, if a trace has
        no initial state, or if TLC's results are ambiguous.
        """
        replayed = Replayed()
        for batch, future in self._running:  # the list grows if a batch must be replayed again
            self._interpret(replayed, batch, future.result())
        self._locate(replayed)
        self._count_states(replayed)
        for number, place in sorted(self._refused.items()):
            segment = self._segments[number]
            replayed.refused.setdefault(segment.key, None if place is None else segment.offset + place)
        if not self._needs_canary:
            replayed.notes.append(
                f'the replay of "{self.manifest.name}" has no canary, so nothing shows that it refuses a wrong field'
            )
        if any(segment.offset for segment in self._segments):
            replayed.notes.append(Detail(f"replayed in {len(self._segments):,} segments, cut at snapshots"))
        for key, length in self.accepted_prefixes(replayed).items():
            rest = self._behaviours[key][length : self._required(key)]
            self.coverage.remove(rest, self.packer.records(rest))
        return replayed

    def accepted_prefixes(self, replayed: Replayed) -> dict[int, int]:
        """Return the number of events that are known to be accepted, for each key that was not accepted to its end."""
        ends = [(key, place or 0) for key, place in replayed.refused.items()]
        ends += [(key, broken.position) for key, broken in self.broken_rules.items()]
        ends += [(other, 0) for others in replayed.abandoned.values() for other in others]
        return dict(sorted(ends, reverse=True))  # the shortest prefix of a key comes last

    def _count_states(self, replayed: Replayed) -> None:
        replayed.expected = self._expected(replayed)
        extra = replayed.distinct - replayed.expected
        if self.driver.is_search:
            replayed.expected = min(replayed.expected, replayed.distinct)
            replayed.notes.append(Detail(f"TLC searched {replayed.distinct:,} states for a behaviour that fits"))
        elif extra > 0 and self.manifest.branching:
            replayed.notes.append(
                Detail(f"{extra:,} states are steps within events, or alternatives that the trace left open")
            )
        elif extra and not replayed.reasons:
            replayed.reasons.append(
                f"TLC found {replayed.distinct:,} distinct states where {replayed.expected:,} must be: not every event "
                "was replayed exactly once, so the trace module is wrong"
                + ("; if events are meant to leave the spec a choice, set branching = true" if extra > 0 else "")
            )

    def _submit(self, numbers: Sequence[int], *, needs_canary: bool, is_repeat: bool = False) -> None:
        """Write the segments with these numbers as a batch, and start TLC on it in the background."""
        packed, symbols = [], []
        for segment in map(self._segments.__getitem__, numbers):
            if segment.offset == 0 and not is_repeat:
                records = self._check_and_count(segment.key)[: len(segment.indices)]
                packed.append(self.packer.pack(segment.key, segment.indices, records))
            else:
                packed.append(self._pack(segment))
            if self.traces.is_piece:
                symbols.append(self.packer.ordinals.symbols())
        batch = self._folder(packed)
        batch.segments, batch.symbols, batch.needs_canary = numbers, symbols, needs_canary
        if needs_canary and (found := canary.corrupted(self.packer, packed)):
            batch.canary_segment, batch.canary = numbers[found[0]], found[1]
        self._write_data(batch.folder, packed if batch.canary is None else [*packed, batch.canary])
        self._write_beside(
            batch, REPLAYED, *(printing_ends(self.driver.variables) if self.traces.is_piece else ("", ""))
        )
        self._running.append((batch, self.pool.submit(self._run_watched, batch)))

    def _check_and_count(self, key: int) -> list[Record]:
        """Apply the rules on causes to a whole behaviour, add it to the coverage, and return its decoded events."""
        indices = self._behaviours[key]
        records = self.packer.records(indices)
        earlier = self.traces.earlier.get(key, indices[:0])
        known = dict(zip(earlier, self.packer.records(earlier), strict=True))
        broken = self._rules.first_broken(indices, records, known)
        if broken is not None:
            self.broken_rules[key] = broken
        self.coverage.add(indices[: self._required(key)], records[: self._required(key)])
        return records

    def _required(self, key: int) -> int:
        """Return the number of a key's events that are known to have taken effect."""
        indices, intervals = self._behaviours[key], self.traces.open_order
        return len(indices) - (intervals.pending(indices) if intervals else 0)

    def _pack(self, segment: Segment, events: int | None = None) -> PackedTrace:
        indices = segment.indices
        if events is not None and not self.packer.ordinals.known_first:  # otherwise all values decide the numbers
            events = max(events, initial_events(self.traces, self.manifest, indices))
            indices = array("l", map(indices.__getitem__, self.packer.prefix(indices, events)))
        packed = self.packer.pack(segment.key, indices, self.packer.records(indices))
        if segment.offset:
            packed.initial = 1
        return packed if events is None else self.packer.cut(packed, events)

    def _folder(self, packed: Sequence[PackedTrace]) -> Batch:
        folder = Path(tempfile.mkdtemp(dir=self._scratch.name))
        for suffix, text in (("tla", self.driver.module), ("cfg", self.driver.config)):
            (folder / f"{self.manifest.trace_module}.{suffix}").write_text(text, encoding="utf-8")
        return Batch(folder, [trace.indices for trace in packed])

    def _write_data(self, folder: Path, packed: Sequence[PackedTrace]) -> None:
        with (folder / "TraceData.tla").open("w", encoding="utf-8") as file:
            file.writelines(data_module(self.packer, packed))

    def _run(self, batch: Batch, module: str, timeout_s: float | None = None) -> tlc.TlcResult:
        return self._tool.replay(
            batch.folder / f"{module}.tla",
            libraries=self.manifest.search_path,
            heap_mb=max(HEAP_MB, HEAP_BYTES_AN_EVENT * sum(map(len, batch.events)) // 2**20),
            timeout_s=timeout_s or self._timeout_s,
        )

    def _run_watched(self, batch: Batch) -> tlc.TlcResult:
        """Run TLC on a batch. If a value does not fit in an unknown state, run it again, printing each position.

        The bundled TLC omits the behaviour if the error is in an operator of a standard module, such as `<`.
        """
        outcome = self._run(batch, REPLAYED)
        step = "".join(tlc_config.names(self.driver.config, "NEXT"))
        if not step or not mismatch(outcome.error) or _stopping_event(outcome)[0]:
            return outcome
        self._write_beside(batch, WATCHER, f"{WATCHER} == {_PRINT_AT} /\\ {step}", "")
        config = f"{tlc_config.without(self.driver.config, 'NEXT')}NEXT {WATCHER}\n"
        (batch.folder / f"{WATCHER}.cfg").write_text(config, encoding="utf-8")
        return replace(outcome, printed=self._run(batch, WATCHER).printed)

    def _interpret(self, replayed: Replayed, batch: Batch, outcome: tlc.TlcResult) -> None:
        reached = _reached(outcome)
        replayed.releases.add(outcome.release)
        # The replay tests steps against UNCHANGED on purpose, and TLC warns whenever such a test fails.
        replayed.notes += (each for each in outcome.warnings if "UNCHANGED" not in each and each not in replayed.notes)
        if self._refuse_stopping_event(replayed, batch, outcome):
            batch.is_stopped = True
            return
        if outcome.error is not None or outcome.exit_code != 0:
            replayed.canary = False
            replayed.reasons.append(self._reason(batch, outcome))
            return
        replayed.distinct += outcome.distinct
        if outcome.collision is not None and _probability(outcome.collision) >= _probability(replayed.collision):
            replayed.collision = outcome.collision
        furthest, pruned = search.furthest(outcome.printed), dict(search.PRUNED.found_in(outcome.printed))
        for number, segment in enumerate(batch.segments, start=1):
            if number not in reached:
                self._refused[segment] = furthest.get(number, 0 if number in pruned else None)
                replayed.pruned |= {self._segments[segment].key} if number in pruned else set()
        for place, record in printed_ends(outcome):
            key = self._segments[batch.segments[place]].key if place < len(batch.segments) else None
            if key is not None and key not in self.broken_rules:
                end = State(record, batch.symbols[place])
                if replayed.ends.setdefault(key, end) != end:
                    raise CannotCheck(f"{self.traces.keys[key]!r} may end in several states, so check the run whole")
        if batch.canary is None and batch.needs_canary:
            replayed.canary = False
            replayed.reasons.append(NO_CANARY)
            return
        if len(batch.events) + 1 in reached:
            replayed.canary = False
            replayed.reasons.append(
                "the canary was accepted: a trace with a corrupted field that TLC must refuse; the trace module checks "
                "too little for any verdict"
            )

    def _refuse_stopping_event(self, replayed: Replayed, batch: Batch, outcome: tlc.TlcResult) -> bool:
        """Refuse the event at which TLC stopped, and return False if TLC did not stop or no event is to blame."""
        number, place = _stopping_event(outcome) if outcome.violated or outcome.error else (0, 0)
        if not number or outcome.timed_out:
            return False
        is_search = self.driver.is_search
        if batch.canary and number > len(batch.segments) and (is_search or place >= batch.canary.required - 1):
            self._submit(batch.segments, needs_canary=False, is_repeat=True)
            return True
        if is_search:
            return False
        stopped = [*batch.segments, batch.canary_segment][number - 1]  # the canary's earlier events are real
        if outcome.violated is not None:
            self._break_rule(stopped, place, *self._violation(outcome.violated, place))
            others = {self._segments[each].key for each in batch.segments if each != stopped}
            replayed.abandoned.setdefault(self._segments[stopped].key, set()).update(others)
            replayed.is_stopped = True
            replayed.notes.append(
                "TLC stopped at the first violation of an invariant or a property, so there may be more"
            )
            return True
        # If every field has a declared type, the packer has checked the values, and the error is the spec's own.
        if not self.manifest.has_values or not (values := mismatch(outcome.error)):
            return False
        expression = self.driver.failed_expression(outcome.error or "")
        text = f"a value does not fit {f'`{expression}`' if expression else 'the spec'}: {values}"
        self._break_rule(stopped, place, "mismatch", text, expression or "")
        self._replay_others(replayed, batch, stopped)
        return True

    def _replay_others(self, replayed: Replayed, batch: Batch, stopped: int) -> None:
        """Replay a batch again without the segment that stopped TLC, or record that the others are not checked."""
        self._mismatches += 1
        others = [number for number in batch.segments if number != stopped]
        if others and self._mismatches < MISMATCHES_MAX:
            self._submit(others, needs_canary=batch.needs_canary, is_repeat=True)
            return
        replayed.is_stopped = True
        if others:
            replayed.reasons.append(
                f"{len(others):,} of the traces were not checked, because too many have values that do not fit the spec"
            )

    def _violation(self, violated: str, place: int) -> tuple[str, str, str]:
        """Return the `rule`, `text` and `formula` of the `BrokenRule` for a violated invariant or property."""
        properties = tlc_config.names(self.driver.config, "PROPERTY")
        is_invariant = not properties or violated in tlc_config.names(self.driver.config, "INVARIANT")
        name = violated if is_invariant else self.driver.violated_property(violated)
        text = f"{name} does not hold {'after it' if place >= 0 else 'in the initial state'}"
        return "invariant" if is_invariant else "property", text, name

    def _break_rule(self, number: int, place: int, rule: str, text: str, formula: str) -> None:
        """Record that an event of a segment breaks a rule, unless an earlier event of the same key breaks one."""
        segment = self._segments[number]
        broken = BrokenRule(segment.offset + min(max(place, 0), len(segment.indices) - 1), rule, text, formula)
        if broken.position <= self.broken_rules.get(segment.key, broken).position:
            self.broken_rules[segment.key] = broken

    def _reason(self, batch: Batch, outcome: tlc.TlcResult) -> str:
        """Describe why TLC failed and, if it was evaluating an event, which one."""
        reason = outcome.violated or outcome.error or f"exit code {outcome.exit_code}"
        if undetermined := self.driver.undetermined(reason):
            reason = undetermined
        elif self.manifest.spec is not None:
            reason += self.driver.quote(reason)
            if outcome.timed_out and self.manifest.spec.check_next:
                reason += "; if Next has many choices, spec.check_next = false saves time"
        number, cursor = _position(_last_state(outcome))
        what = "TLC cannot evaluate this event"
        if self.driver.is_search and outcome.is_exhausted:
            number, cursor = [(0, 0), *((n, int(at)) for n, at in search.FURTHEST.found_in(outcome.printed))][-1]
            what = "the search got no further than this event; leave less open, or allow more time"
        elif self.driver.is_search and not undetermined:
            what += " or one that overlaps it, on a branch that may be wrong; guard the expression"
            if expression := self.driver.failed_expression(reason):
                what += f" `{expression}`"
        reason = _GENERATED_POSITION.sub("", reason)
        if batch.canary is not None and number > len(batch.events):
            number = batch.segments.index(batch.canary_segment) + 1
        if 0 < number <= len(batch.events) and 0 < cursor <= len(batch.events[number - 1]):
            index = batch.events[number - 1][cursor - 1]
            reason = f"{self.traces.place(index)}: {what}: {reason}"
        return f"TLC did not finish: {reason}"

    def _locate(self, replayed: Replayed) -> None:
        """Find where each refused trace was refused: replay it again, printing the cursor of every state."""
        located: list[int] = []
        events = 0
        for segment in (segment for segment, place in self._refused.items() if place is None):
            events += len(self._segments[segment].indices)
            if events > LOCATED_EVENTS_MAX and located:
                replayed.notes.append(
                    Detail(
                        f"{len(self._refused)} traces were refused; the event was located in the first {len(located)}"
                    )
                )
                break
            located.append(segment)
        if not located:
            return
        packed = [self._pack(self._segments[segment]) for segment in located]
        outcome, batch = self.run_beside(packed, LOCATOR, f"At__ == {_PRINT_AT}", "CONSTRAINT At__")
        if outcome.error is not None:
            replayed.reasons.append(self._reason(batch, outcome))
            return
        last: dict[int, int] = {}
        for number, cursor in (each for each in _AT.found_in(outcome.printed) if each[1] != "0"):
            last[number] = max(last.get(number, 0), int(cursor))
        for number, (segment, trace) in enumerate(zip(located, packed, strict=True), start=1):
            if number not in last:
                name = self.traces.keys[trace.key]
                raise CannotCheck(f"the trace of {name!r} has no initial state: the initial predicate is false")
            if last[number] > len(trace.rows):
                name = self.traces.keys[trace.key]
                raise CannotCheck(f"TLC refused the trace of {name!r} once and accepted it once")
            self._refused[segment] = last[number] - 1

    def _expected(self, replayed: Replayed) -> int:
        """Return the number of states that TLC must find: one for each trace, and one for each accepted event."""
        expected = 0
        for batch in (batch for batch, _ in self._running if not batch.is_stopped):
            for segment, events in zip(batch.segments, batch.events, strict=True):
                place = self._refused.get(segment, len(events))
                if place is None:
                    return replayed.distinct  # not all were located, so there is no number to compare with
                expected += place + 1
            if batch.canary is not None:
                corrupted = batch.canary.required - 1
                place = self._refused.get(batch.canary_segment)
                expected += min(corrupted, corrupted if place is None else place) + 1
        return expected

    def behaviour(self, key: int) -> "array[int]":
        """Return the indices of the events of the key with this number, in the order in which they were replayed."""
        return self._behaviours[key]

    def packed(self, key: int, place: int) -> PackedTrace:
        """Encode a key's events for TLC again, up to and including the event at position `place`, counted from 0.

        If the trace was cut into segments at snapshots, the result begins at the start of that event's segment.
        """
        after = bisect_left(self._segments, (key, max(place, 1)), key=lambda segment: (segment.key, segment.offset))
        segment = self._segments[after - 1]
        return self._pack(segment, place + 1 - segment.offset)

    def first_segments(self, events_max: int) -> Iterator[PackedTrace]:
        """Yield the run's first trace segments, encoded for TLC, up to a total of `events_max` events."""
        for segment in self._segments:
            if events_max <= 0:
                return
            yield self._pack(segment, events_max)
            events_max -= len(segment.indices)

    def run_beside(
        self,
        packed: Sequence[PackedTrace],
        name: str,
        definitions: str,
        config: str,
        timeout_s: float | None = None,
        *,
        extends_config: bool = True,
    ) -> tuple[tlc.TlcResult, Batch]:
        """Replay traces with additional TLA+ definitions, and return TLC's result and the batch that was replayed.

        Args:
            name: The name of a new module, which extends the trace module.
            definitions: The TLA+ body of the new module.
            config: Lines to append to the trace module's TLC configuration.
            timeout_s: The time limit, or None for that of the replay.
            extends_config: If false, `config` is the whole configuration.
        """
        batch = self._folder(packed)
        self._write_data(batch.folder, packed)
        self._write_beside(batch, name, definitions, config)
        if not extends_config:
            (batch.folder / f"{name}.cfg").write_text(config, encoding="utf-8")
        return self._run(batch, name, timeout_s), batch

    def _write_beside(self, batch: Batch, name: str, definitions: str, config: str) -> None:
        text = f"---- MODULE {name} ----\nEXTENDS {self.manifest.trace_module}, TLC\n"
        text += f"{_REPORTS_ACCEPTANCE}\n{definitions}\n====\n"
        (batch.folder / f"{name}.tla").write_text(text, encoding="utf-8")
        whole = f"{self.driver.config}\nCONSTRAINT TraceEnded__\n{config}\n"
        (batch.folder / f"{name}.cfg").write_text(whole, encoding="utf-8")


def printing_ends(variables: Iterable[str]) -> tuple[str, str]:
    """Return a TLA+ definition and a configuration line that print these variables at the end of each trace."""
    record = ", ".join(f"{name} |-> {name}" for name in variables)
    definition = "AtEnd__ == cursor <= Len(Traces[trace]) \\/ " + _END.print("trace", f"ToString([{record}])")
    return definition, "CONSTRAINT AtEnd__"


def printed_ends(outcome: tlc.TlcResult) -> Iterator[tuple[int, str]]:
    """Yield (index of the trace from 0, TLA+ record of its variables) for each final state that TLC printed."""
    for number, string in _END.found_in(outcome.printed):
        yield number - 1, string[1:-1].replace('\\"', '"').replace("\\\\", "\\")


def _partition(lengths: Sequence[int], jvms: int) -> Iterator[list[int]]:
    """Split the indices of `lengths` into batches with about equal numbers of events, leaving out empty traces.

    The traces are taken longest first, and each goes into the emptiest batch.
    """
    total = sum(lengths)
    count = max(min(jvms, total // BATCH_EVENTS_MIN), -(-total // BATCH_EVENTS_MAX), 1)
    batches: list[list[int]] = [[] for _ in range(count)]
    loads = [0] * count
    by_length = sorted((key for key, length in enumerate(lengths) if length), key=lambda key: -lengths[key])
    for key in by_length:
        emptiest = loads.index(min(loads))
        batches[emptiest].append(key)
        loads[emptiest] += lengths[key]
    return (keys for keys in batches if keys)


def _reached(outcome: tlc.TlcResult) -> set[int]:
    """Return the numbers, counted from 1, of the traces whose end TLC reached."""
    return {number for number, _ in _ACCEPTED.found_in(outcome.printed)}


def _last_state(outcome: tlc.TlcResult) -> str:
    """Return the text of the state in which TLC stopped, or TLC's whole log if it printed no behaviour.

    TLC reports an initial state only as part of a message in the log.
    """
    return outcome.behaviour[-1] if outcome.behaviour else "\n".join(outcome.log)


def _stopping_event(outcome: tlc.TlcResult) -> tuple[int, int]:
    """Return the trace, from 1, and the position, from 0, of the event at which a violation or an error stopped TLC.

    The trace is 0 if TLC did not stop in a trace. The position is -1 for the initial state.
    """
    if watched := next(_AT.found_in(reversed(outcome.printed)), None):
        return watched[0], int(watched[1]) - 1
    state = _last_state(outcome)
    number, cursor = _position(state)
    is_after_step = outcome.violated or not outcome.behaviour or _IN_INVARIANT.search(outcome.error or "")
    is_within_event = f"{STEP} = " in state and f"{STEP} = <<0, 0>>" not in state
    return number, cursor - 2 if is_after_step and not is_within_event else cursor - 1


def _position(state: str) -> tuple[int, int]:
    """Return the variables `trace` and `cursor` of a state that TLC printed, with 0 for a missing variable."""
    found = dict(_VARIABLE.findall(state))
    return int(found.get("trace", 0)), int(found.get("cursor", 0))


def _probability(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return 0.0
