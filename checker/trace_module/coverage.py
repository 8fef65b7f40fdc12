"""Finds the actions of the spec that the accepted behaviours take.

The run of TLC that decides a log also counts. An action may be slow or impossible to evaluate, and that must not change
a verdict. If that run fails, the log is therefore decided without counting, and then counted in a run of its own.
"""

from collections.abc import Iterator, Sequence
from concurrent.futures import Executor
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final, cast

from checker.errors import CannotCheck
from checker.tla import expression as ex
from checker.tla.actions import calling, expanded_to, named_actions
from checker.tla.literals import as_json, literal
from checker.tla.tla_value import Set, parse
from checker.trace_module.log import Log
from checker.trace_module.module import TraceModule, spec_formulas
from checker.trace_module.search import HAS_ENDED, NOTES, Additions, Outcome, search

GRACE_S: Final = 30.0
"""The time that a separate count may take for a log, in addition to twice the time of the log's check."""
_ANY_CHANGE: Final = "(any change)"
_WITH_EFFECTS: Final = ("TLCSet", "RandomElement", "RandomSubset", "RandomSetOfSubsets", "IOExec", "IOEnvExec")


class ActionCounter:
    """The actions that one accepted behaviour of each log takes. Threads may count different logs at once.

    `next_name` is the value of --next.
    """

    def __init__(self, module: TraceModule, next_name: str | None) -> None:
        self._module = module
        self._tests: list[tuple[str, str]] = []
        self._taken: set[str] = set()
        self._counted: set[Path] = set()
        self._obstacle = "no Spec or Next apart from the trace's own was found"
        self._has_effects = False
        try:
            relation = spec_formulas(module, next_name).next
        except CannotCheck:
            return
        assert relation is not None
        self._has_effects = any(ex.spelling(each.operator) in _WITH_EFFECTS for each in module.source.behind(relation))
        try:
            self._tests = list(_tests(module, relation))
        except CannotCheck as error:
            self._obstacle = str(error)

    def additions(self) -> Additions:
        """Return what makes a deciding run count too, unless the spec's actions could influence that run."""
        return Additions() if self._has_effects else self._counting()

    def add(self, log: Log, outcome: Outcome) -> None:
        """Record the result of a run with `additions`."""
        if not self._has_effects:
            self._record(log, outcome)

    def result(
        self, accepted: Sequence[tuple[Log, Outcome]], pool: Executor
    ) -> tuple[dict[str, bool | None], list[str]]:
        """Count the logs that were not added, and return `SpecScope.actions`, with a note if they are incomplete.

        Raises CannotCheck if the behaviours take no action of the spec, and never change its state.
        """
        if not self._tests:
            return {}, [f"the spec's actions were not counted, because {self._obstacle}"]
        list(pool.map(lambda each: self._count(*each), accepted))
        failed = [log.file for log, _ in accepted if log.file not in self._counted]
        notes = [f"TLC failed or took too long to count the spec's actions in {file}" for file in failed[:1]]
        if not self._taken and not failed:
            raise CannotCheck(
                f"{self._module.name} skips every event, and takes no step of the spec, so nothing was checked; "
                "compare the names of the events in the log with those in the module"
            )
        names = (name for name, _ in self._tests if name != _ANY_CHANGE)
        return {name: name in self._taken or (None if failed else False) for name in names}, notes

    def _counting(self) -> Additions:
        if not (wanted := [(literal(name), text) for name, text in self._tests if name not in self._taken]):
            return Additions()
        added = (f"(IF {name} \\notin {NOTES} /\\ {text} THEN {{{name}}} ELSE {{}})" for name, text in wanted)
        notes = " \\cup ".join([NOTES, *added])
        return Additions(
            definitions=f"Wanted__ == {{{', '.join(name for name, _ in wanted)}}}",
            notes=f"IF {NOTES} = Wanted__ \\/ {HAS_ENDED} THEN {NOTES} ELSE {notes}",
        )

    def _count(self, log: Log, checked: Outcome) -> None:
        if log.file in self._counted or (additions := self._counting()) == Additions():
            self._counted.add(log.file)
            return
        module = replace(self._module.unchecked, is_exhaustive=False)
        with suppress(CannotCheck):
            timeout_s = GRACE_S + 2 * checked.tlc.seconds
            self._record(log, search(module, log, timeout_s, replace(additions, prints_events=False)))

    def _record(self, log: Log, outcome: Outcome) -> None:
        if outcome.refused_at is None:
            self._taken.update([str(as_json(each)) for each in cast(Set, parse(outcome.notes)).members])
            self._counted.add(log.file)


def _tests(module: TraceModule, relation: ex.Expression) -> Iterator[tuple[str, str]]:
    """Yield each action's name, with TLA+ that holds if a step calls the action, or changes the state as it does.

    The last name is `_ANY_CHANGE`, because one step of a trace module may combine several actions.
    """
    source, actions = module.source, named_actions(module.source, relation)
    step = expanded_to(source, module.next, frozenset(each.name for each in actions))
    state = ex.built_in(ex.TUPLE, *map(source.named, source.variables_behind(relation)))
    for each in actions:
        if replaced := module.replacements.misapplied_in(each.closed):
            raise CannotCheck(f"the configuration replaces {replaced} inside an INSTANCE")
        test = ex.built_in(ex.IF, ex.built_in(ex.UNCHANGED, state), calling(step, each.name) or ex.FALSE, each.closed)
        yield each.name, source.printer.operand(test)
    yield _ANY_CHANGE, source.printer.operand(ex.built_in(ex.NOT, ex.built_in(ex.UNCHANGED, state)))
