"""Audits a trace module that was written for plain TLC, on logs that it accepts.

Each altered log gets a run of TLC to itself, because modules often derive their constants from the log. Unlike a
manifest, such a module may take any step, so the audit also compares its steps with the spec.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Executor
from contextlib import suppress
from copy import copy
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Final, cast

from checker.audit.guards import Guards
from checker.errors import CannotCheck
from checker.replay.variation.changes import Changes, Event, Sampling, Variant, absurd
from checker.replay.variation.engine import Engine, Result
from checker.replay.variation.gaps import AUDIT, NOT_ACCEPTED, Findings
from checker.support.progress import Notify
from checker.tla import expression as ex
from checker.tla import temporal, tlc_config
from checker.tla.expression import Kind, Level
from checker.tla.literals import as_json
from checker.tla.tla_value import Set, parse
from checker.trace_module.check import Accepted, ModuleOptions, verify_logs
from checker.trace_module.log import Log, columns, kind_field, kind_of
from checker.trace_module.module import TraceModule, spec_formulas
from checker.trace_module.search import NOTES, POSITION, Additions, Outcome, outcome_of, run_tlc, search
from checker.verdict import Check, Verdict
from checker.verify import Options

SAMPLING: Final = Sampling(sites=1)


def audit_logs(
    files: Sequence[Path],
    wanted: ModuleOptions,
    waivers: Mapping[str, str],
    options: Options,
    notify: Notify = lambda stage: None,
) -> Verdict:
    """Check logs as `verify_logs` does, and add the audit of the module to the verdict."""

    def audit(accepted: Accepted, pool: Executor) -> Check:
        module = accepted.module
        spec = spec_formulas(module, wanted.next)
        kind_path = kind_field(columns(record for log, _ in accepted.logs for record in log.records), module.strings)
        shortest_first = sorted(accepted.logs, key=lambda each: each[1].length)
        subjects = [_LogSubject(module, *each, kind_path, pool, options) for each in shortest_first]
        engine = Engine(notify)
        for subject in subjects:
            subject.try_changes(engine)
        found = engine.findings()
        found.add_actions([accepted.actions] if accepted.actions else [{"*": None}])
        notify("comparing the steps with the spec")
        _add_guards(found, module, subjects)
        _add_steps(found, module, spec, subjects)
        return found.check(waivers)

    verdict = verify_logs(files, wanted, options, notify, audit)
    is_audited = any(each.name == AUDIT for each in verdict.checks)
    return verdict if is_audited or verdict.reasons else verdict.extended(Check(AUDIT, reasons=[NOT_ACCEPTED]))


class _LogSubject:
    """An accepted log, with the outcome `baseline`, as an `engine.Subject`."""

    def __init__(
        self, module: TraceModule, log: Log, baseline: Outcome, kind_path: str, pool: Executor, options: Options
    ) -> None:
        self.log = log
        self.kind_path = kind_path
        self._module = module
        self._baseline = baseline
        self._pool = pool
        self._options = options
        self._events = [Event(kind_of(each, kind_path), each, at) for at, each in enumerate(log.records)]
        self.changes = Changes([self._events], SAMPLING)

    def try_changes(self, engine: Engine) -> None:
        """Run the engine on this log. The fields that the module never names are first tried together.

        They cannot be left out, because a module may compare whole records.
        """
        words = {each.name for each in self._module.source.walk() if each.kind in (Kind.FIELD, Kind.STRING)}
        unread = {each for each in self.changes if each.sort == "field" and set(re.findall(r"\w+", each.path)) - words}
        variants = [Variant(0, absurd(self._events, unread, sign)) for sign in (1, -1)]
        if not {Result.ACCEPTED, Result.VOID}.issuperset(self._pool.map(self._result, variants)):
            unread.clear()
        engine.known |= unread
        engine.run(self, lambda each: each not in unread and not (each.path and each.path == self.kind_path))

    def replay(self, variants: Iterator[Variant]) -> Iterator[tuple[Variant, Result | str]]:
        """Replay one variant on each core. See `engine.Subject`."""
        taken = list(islice(variants, self._options.jvms or os.cpu_count() or 1))
        return zip(taken, self._pool.map(self._result, taken), strict=True)

    def accepted_path(self, module: TraceModule, additions: Additions) -> Outcome:
        """Return the first path through the unaltered log with another module. Raises CannotCheck if there is none."""
        outcome = search(replace(module, is_exhaustive=False), self.log, self._options.timeout_s, additions)
        if outcome.refused_at is not None:
            raise CannotCheck(f"{self.log.file}, event {outcome.refused_at}: {outcome.mismatch or outcome.broken}")
        return outcome

    def _result(self, variant: Variant) -> Result | str:
        if variant.events == self._events:
            return Result.ACCEPTED
        records, baseline = [each.fields for each in variant.events], self._baseline
        result = run_tlc(self._module, replace(self.log, records=records), self._options.timeout_s, Additions())
        try:
            outcome = outcome_of(self._module, result)
        except CannotCheck as error:  # the module could evaluate the original log
            return str(error) if result.is_exhausted else Result.REFUSED
        if outcome.refused_at is not None:
            return Result.REFUSED
        has_effect = any(_event(outcome, at) != _event(baseline, at) for at in {*outcome.events, *baseline.events})
        return Result.ACCEPTED if has_effect else Result.VOID


def _add_guards(found: Findings, module: TraceModule, subjects: Sequence[_LogSubject]) -> None:
    guards, inputs = Guards(module.source, [module.next]), copy(module.inputs)
    inputs.texts = guards.watching(inputs.texts)
    try:
        for each in subjects:
            guards.record(each.accepted_path(replace(module.unchecked, inputs=inputs), Additions()).tlc.printed)
        found.add("guard", guards.unexercised())
    except CannotCheck as error:
        found.undecided["guard"] = str(error)


def _add_steps(
    found: Findings, module: TraceModule, spec: temporal.Specification, subjects: Sequence[_LogSubject]
) -> None:
    """Add the gaps in which the module departs from the spec."""
    source = module.source
    assert spec.next is not None
    used = source.definitions.keys() & {each.operator for each in source.behind(*spec.init, spec.next)}
    replaced = sorted(used.intersection(tlc_config.assignments(module.config)))
    found.add("override", (name for name in replaced if source.levels[name] > Level.CONSTANT))
    for subject in subjects:
        try:
            outcome = _noted_path(module, spec, subject)
        except CannotCheck as error:
            found.undecided["step"] = f"TLC cannot compare the steps with the spec: {error}"
            return
        for position in sorted(_notes(outcome)):
            name = f"step {kind_of(_event(outcome, position), subject.kind_path)}" if position else "init"
            found.gaps.setdefault(name, f"An example is event {position or 1} of {subject.log.file}.")


def _noted_path(module: TraceModule, spec: temporal.Specification, subject: _LogSubject) -> Outcome:
    """Find an accepted path with only steps of the spec if there is one, and otherwise any accepted path.

    Its notes are the position of each other step, and 0 for a wrong start.
    """
    source, operand = module.source, module.source.printer.operand
    assert spec.next is not None
    variables = spec.subscript or ex.built_in(ex.TUPLE, *map(source.named, source.variables_behind(spec.next)))
    additions = Additions(
        definitions=f"IsAllowed__ == (UNCHANGED {operand(variables)}) \\/ {operand(spec.next)}",
        first_notes=f"(IF {operand(ex.all_of(spec.init))} THEN {{}} ELSE {{0}})",
        notes=f"IF IsAllowed__ THEN {NOTES} ELSE {NOTES} \\cup {{{POSITION}}}",
    )
    outcome = subject.accepted_path(module, additions)
    if _notes(outcome):
        with suppress(CannotCheck):
            return subject.accepted_path(
                module, replace(additions, before=f"0 \\notin {NOTES}", after="(IsAllowed__ = TRUE)")
            )
    return outcome


def _event(outcome: Outcome, position: int) -> object:
    return as_json(parse(outcome.events.get(position, "<<>>")))


def _notes(outcome: Outcome) -> Sequence[int]:
    return cast(Sequence[int], cast(Set, parse(outcome.notes)).members)
