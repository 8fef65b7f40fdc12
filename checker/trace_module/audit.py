"""Finds what a trace module does not check, by running it on altered copies of logs that it accepts.

A *gap* is a change that no log lets the module notice, an action that no log takes, or a step outside the spec's Next.
Each change applies to all events of one kind, and gets a real run of TLC, because modules often derive their constants
from the log.
"""

import re
import tomllib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final, cast

import msgspec

from checker.errors import CannotCheck
from checker.progress import Notify
from checker.replay.probe import verbatim
from checker.scope import counted
from checker.tla import expression as ex
from checker.tla import temporal, tlc_config
from checker.tla.actions import named_actions
from checker.tla.expression import Kind, Level
from checker.tla.literals import CORRUPTION, INTEGER_MAX, as_json
from checker.tla.tla_value import Set, parse
from checker.trace_module.log import Log, fields_of, kind_field, kind_of
from checker.trace_module.module import TraceModule
from checker.trace_module.search import NOTES, POSITION, Additions, Outcome, outcome_of, run_tlc, search
from checker.verdict import Anomaly, Check

AUDIT: Final = "audit"
PROMISE: Final = "The trace module notices a wrong, missing, repeated or reordered event, and takes only steps of Next."
GAPS: Final = {
    "event": "No change to the events of this kind was noticed.",
    "field": "The logs are accepted with wrong values in this field.",
    "drop": "The logs are accepted without the events of this kind.",
    "repeat": "The logs are accepted if each event of this kind comes twice.",
    "swap": "The logs are accepted if each event of this kind is swapped with the event that follows it.",
    "action": "No step of the accepted behaviours is a step of this action.",
    "step": "At an event of this kind, the module takes a step that the spec does not allow.",
    "override": "The configuration replaces this part of the spec, so steps were compared with the replacement.",
    "init": "The module begins in a state that the spec does not allow.",
}
"""The meaning of each sort of gap. A gap's name is its sort and its subject, such as `field Vote.term`."""

Records = Sequence[Any]
Change = Callable[[Records], Records]


def read_waivers(file: Path) -> dict[str, str]:
    """Return the reason for each accepted gap, by a name in which `*` matches any text. Raises CannotCheck."""
    try:
        return msgspec.convert(tomllib.loads(file.read_text(encoding="utf-8")), dict[str, str])
    except (OSError, ValueError, msgspec.ValidationError) as error:
        raise CannotCheck(f'{file}: {error}; write lines like "field *.time" = "the reason"') from None


@dataclass
class Audit:
    """The audit of a module. `accepted` has each log with the outcome of its search, and `pool` runs TLC."""

    module: TraceModule
    accepted: Sequence[tuple[Log, Outcome]]
    spec: temporal.Specification
    waivers: Mapping[str, str]
    pool: Executor
    timeout_s: float | None
    notify: Notify
    _gaps: dict[str, str] = field(default_factory=dict)
    """An example or "" for each gap, by its name."""
    _undecided: dict[str, str] = field(default_factory=dict)
    _runs: Iterator[int] = field(default_factory=count)

    def run(self) -> Check:
        """Return a check with an anomaly for each gap that has no waiver."""
        records = [record for log, _ in self.accepted for record in log.records]
        kind_path = kind_field(records, self.module.strings)
        self._audit_steps(kind_path)
        self._audit_changes(records, kind_path)
        waivers = {name: self._waivers_of(name) for name in (*self._gaps, *self._undecided)}
        anomalies = [
            Anomaly("gap", f'"{name}": {GAPS[name.partition(" ")[0]]} {example}'.rstrip())
            for name, example in self._gaps.items()
            if not waivers[name]
        ]
        waived = sum(map(bool, waivers.values()))
        notes = [f"{counted(waived, 'gap')} of the audit had a waiver"] if waived else []
        if unused := [each for each in self.waivers if not any(each in own for own in waivers.values())]:
            notes.append(f"these waivers match no gap, and can be removed: {', '.join(unused)}")
        reasons = [f'"{name}" is undecided: {why}' for name, why in self._undecided.items() if not waivers[name]]
        return Check(AUDIT, anomalies, reasons, PROMISE, next(self._runs), notes=notes)

    def _waivers_of(self, gap: str) -> list[str]:
        return [each for each in self.waivers if fnmatchcase(gap, each.replace("[", "[[]"))]

    def _audit_changes(self, records: Records, kind_path: str) -> None:
        fields = sorted({(kind_of(each, kind_path), path) for each in records for path, _ in fields_of(each)})
        self.notify("auditing the fields that the module never names")
        # One run usually confirms all of these. It cannot be left out, because a module may compare whole records.
        words = {each.name for each in self.module.source.walk() if each.kind in (Kind.FIELD, Kind.STRING)}
        unnamed = {each for each in fields if not words.issuperset(re.findall(r"\w+", each[1]))}
        is_confirmed = not self._is_noticed(_corruptions(unnamed, kind_path))
        changes: dict[tuple[str, str], list[Change]] = {}
        for kind, path in fields:
            is_known = is_confirmed and (kind, path) in unnamed
            changes[kind, f"field {kind}.{path}"] = [] if is_known else _corruptions({(kind, path)}, kind_path)
        for kind in dict(fields):
            for sort, change in {"drop": _dropped, "repeat": _repeated, "swap": _swapped}.items():
                changes[kind, f"{sort} {kind}"] = [partial(change, partial(_has_kind, kind, kind_path))]
        results = {}
        for key, result in zip(changes, self.pool.map(self._is_noticed, changes.values()), strict=True):
            results[key] = result
            self.notify(f"auditing: {len(results)} of {len(changes)} changes tried")
        checked = {kind for (kind, name), result in results.items() if result and name != f"field {kind}.{kind_path}"}
        for (kind, name), result in sorted(results.items()):
            if isinstance(result, str):
                self._undecided[name] = result
            elif result is False or (result is None and name.startswith("field")):
                self._gaps[name if kind in checked else f"event {kind}"] = ""

    def _is_noticed(self, changes: Sequence[Change]) -> bool | str | None:
        """Return whether the module refuses any log with one of the changes, or the reason why that is unknown.

        The result is None if the changes never reach the module's events, for example because the module sorts them.
        """
        failure, has_effect = "", False
        for log, baseline in sorted(self.accepted, key=lambda each: each[1].length):
            tried = [log.records]
            for records in (change(log.records) for change in changes):
                if records in tried:
                    continue
                tried.append(records)
                next(self._runs)
                result = run_tlc(self.module, replace(log, records=records), self.timeout_s, Additions())
                try:
                    outcome = outcome_of(self.module, result)
                except CannotCheck as error:
                    if not (result.timed_out or result.exit_code < 0 or "memory" in str(error).lower()):
                        return True  # the module could evaluate the original log
                    failure = str(error)
                    continue
                is_filtered = len(records) == len(log.records) and outcome.length != baseline.length
                if outcome.refused_at is not None or is_filtered:
                    return True
                has_effect |= any(_event(outcome, at) != _event(baseline, at) for at in outcome.events)
        return failure or (False if has_effect else None)

    def _audit_steps(self, kind_path: str) -> None:
        """Find the actions that the accepted behaviours do not take, and their steps outside the spec."""
        self.notify("comparing the steps with the spec")
        source = self.module.source
        assert self.spec.next is not None
        used = source.definitions.keys() & {each.operator for each in source.behind(*self.spec.init, self.spec.next)}
        for name in sorted(used.intersection(tlc_config.assignments(self.module.config))):
            if source.levels[name] > Level.CONSTANT:
                self._gaps[f"override {name}"] = ""
        actions = [(each.name, source.printer.text(each.closed)) for each in named_actions(source, self.spec.next)]
        logs, taken = [log for log, _ in self.accepted], set()
        try:
            outcomes = list(self.pool.map(partial(self._noted_path, [text for _, text in actions]), logs))
        except CannotCheck as error:
            self._undecided["step"] = f"TLC cannot compare the steps with the spec: {error}"
            return
        for log, outcome in zip(logs, outcomes, strict=True):
            for note in sorted(_notes(outcome), key=abs):
                if note > 0:
                    taken.add(actions[note - 1][0])
                elif note < 0:
                    kind = kind_of(_event(outcome, -note), kind_path)
                    self._gaps.setdefault(f"step {kind}", f"An example is event {-note} of {log.file}.")
                else:
                    self._gaps.setdefault("init", f"An example is {log.file}.")
        self._gaps |= {f"action {name}": "" for name, _ in actions if name not in taken}

    def _noted_path(self, actions: Sequence[str], log: Log) -> Outcome:
        """Find an accepted path with only steps of the spec if there is one, and otherwise any accepted path.

        Its notes are the numbers of the actions taken, minus the position of each other step, and 0 for a wrong start.
        """
        source = self.module.source
        assert self.spec.next is not None
        mentioned = ex.built_in(ex.TUPLE, *map(source.named, source.variables_behind(self.spec.next)))
        variables = source.printer.operand(self.spec.subscript or mentioned)
        taken = " \\cup ".join(f"(IF {verbatim(text)} THEN {{{n}}} ELSE {{}})" for n, text in enumerate(actions, 1))
        init = source.printer.text(ex.all_of(self.spec.init))
        additions = Additions(
            definitions=f"Taken__ == {taken}\nIsAllowed__ == (UNCHANGED {variables}) \\/ Taken__ # {{}}",
            first_notes=f"(IF {init} THEN {{}} ELSE {{0}})",
            notes=f"(IF IsAllowed__ THEN Taken__ ELSE {{-{POSITION}}})",
        )
        outcome = search(self.module, log, self.timeout_s, additions)
        if outcome.refused_at is not None:
            raise CannotCheck(f"{log.file}, event {outcome.refused_at}: {outcome.mismatch or outcome.broken}")
        if min(_notes(outcome), default=1) <= 0:
            additions = replace(additions, before=f"0 \\notin {NOTES}", after="(IsAllowed__ = TRUE)")
            strict = search(self.module, log, self.timeout_s, additions)
            return strict if strict.refused_at is None else outcome
        return outcome


def _event(outcome: Outcome, position: int) -> object:
    return as_json(parse(outcome.events.get(position, "<<>>")))


def _notes(outcome: Outcome) -> Sequence[int]:
    return cast(Sequence[int], cast(Set, parse(outcome.notes)).members)


def _has_kind(kind: str, kind_path: str, record: Any) -> bool:
    return kind_of(record, kind_path) == kind


def _corruptions(fields: Collection[tuple[str, str]], kind_path: str) -> list[Change]:
    """Return two changes that corrupt these (kind, path) pairs everywhere. One raises numbers, and one lowers them."""

    def corrupted(sign: int, records: Records) -> Records:
        amounts = count(CORRUPTION)  # each value gets its own, because a spec may rightly allow a consistent renaming

        def visit(value: Any, kind: str, path: str) -> Any:
            if value and isinstance(value, dict):
                return {name: visit(each, kind, f"{path}.{name}" if path else name) for name, each in value.items()}
            if value and isinstance(value, list):
                return [visit(each, kind, f"{path}[]") for each in value]
            return _wrong(value, sign, next(amounts)) if (kind, path) in fields else value

        return [visit(each, kind_of(each, kind_path), "") for each in records]

    return [partial(corrupted, sign) for sign in (1, -1)]


def _wrong(value: Any, sign: int, amount: int) -> Any:
    match value:
        case bool():
            return not value
        case int() | float():
            return max(-INTEGER_MAX, min(value + sign * (amount + abs(value)), INTEGER_MAX))
        case str():
            return f"{value}?{amount}"
        case _:
            return [amount]


def _dropped(is_chosen: Callable[[Any], bool], records: Records) -> Records:
    """Return the records without the chosen ones. Those at the end stay, as every prefix of a valid log is valid."""
    last = max((index for index, each in enumerate(records) if not is_chosen(each)), default=None)
    if last is None:
        return records[1::2] or records
    return [each for index, each in enumerate(records) if index > last or not is_chosen(each)]


def _repeated(is_chosen: Callable[[Any], bool], records: Records) -> Records:
    return [copy for each in records for copy in [each] * (2 if is_chosen(each) else 1)]


def _swapped(is_chosen: Callable[[Any], bool], records: Records) -> Records:
    swapped, index = list(records), 0
    while index + 1 < len(swapped):
        if is_chosen(swapped[index]) and swapped[index] != swapped[index + 1]:
            swapped[index], swapped[index + 1] = swapped[index + 1], swapped[index]
            index += 1
        index += 1
    return swapped
