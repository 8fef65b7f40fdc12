"""Finds the actions of the spec that the accepted behaviours take.

Counting has its own runs of TLC, so that an action which is slow or impossible to evaluate cannot change a verdict.
"""

from collections.abc import Iterator, Sequence
from concurrent.futures import Executor
from dataclasses import replace
from typing import Final, cast

from checker.errors import CannotCheck
from checker.tla import expression as ex
from checker.tla.actions import calling, expanded_to, named_actions
from checker.tla.literals import as_json, literal
from checker.tla.tla_value import Set, parse
from checker.trace_module.log import Log
from checker.trace_module.module import TraceModule, spec_formulas
from checker.trace_module.search import NOTES, Additions, Outcome, search

GRACE_S: Final = 30.0
"""The time that counting may take for a log, in addition to twice the time of the log's check."""
_ANY_CHANGE: Final = "(any change)"


def actions_taken(
    module: TraceModule, accepted: Sequence[tuple[Log, Outcome]], pool: Executor, next_name: str | None
) -> tuple[dict[str, bool | None], list[str]]:
    """Return `SpecScope.actions` for one accepted behaviour of each log, and a note if the count is incomplete.

    Raises CannotCheck if these behaviours take no action of the spec, and never change its state.
    """
    try:
        relation = spec_formulas(module, next_name).next
        assert relation is not None
    except CannotCheck:
        return {}, ["the spec's actions were not counted, because no Spec or Next apart from the trace's own was found"]
    try:
        actions = list(_tests(module, relation))
    except CannotCheck as error:
        return {}, [f"the spec's actions were not counted, because {error}"]
    unchecked = replace(module.formulas, kept=[each for each in module.formulas.kept if each[0] == "CONSTRAINT"])
    module = replace(module, formulas=unchecked, is_exhaustive=False)
    taken: set[str] = set()

    def is_counted(log: Log, checked: Outcome) -> bool:
        wanted = [(literal(name), text) for name, text in actions if name not in taken]
        if not wanted:
            return True
        notes = " \\cup ".join(
            f"(IF {name} \\notin {NOTES} /\\ {text} THEN {{{name}}} ELSE {{}})" for name, text in wanted
        )
        try:
            outcome = search(module, log, GRACE_S + 2 * checked.tlc.seconds, Additions(notes=notes))
        except CannotCheck:
            return False
        taken.update(str(as_json(each)) for each in cast(Set, parse(outcome.notes)).members)
        return outcome.refused_at is None

    results = pool.map(lambda each: is_counted(*each), accepted)
    failed = [log.file for (log, _), result in zip(accepted, results, strict=True) if not result]
    notes = [f"TLC failed or took too long to count the spec's actions in {file}" for file in failed[:1]]
    if not taken and not failed:
        raise CannotCheck(
            f"{module.name} skips every event, and takes no step of the spec, so nothing was checked; "
            "compare the names of the events in the log with those in the module"
        )
    return {name: name in taken or (None if failed else False) for name, _ in actions if name != _ANY_CHANGE}, notes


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
