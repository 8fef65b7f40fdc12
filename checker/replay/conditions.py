r"""Finds out which parts of a spec's conditions TLC evaluated while it replayed the traces of a run.

An accepted trace says nothing about `b` in `a => b` if `a` never held, nor in `a \/ b` if `a` always held, because TLC
never evaluated `b`. TLC counts how often it evaluates each expression, and this module maps the counts to parts of
conjuncts.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.replay.driver import source_of
from checker.replay.replay import Replay
from checker.tla import expression as ex
from checker.tla import tla_source, tlc
from checker.tla.expression import Definition, Expression, Kind
from checker.trace.behaviours import behaviours_of, read_traces
from checker.trace.manifest import Manifest

_CONDITIONAL: Final = ("=>", ex.OR, ex.IF)
"""The operators of which TLC evaluates all operands but the first only under some condition."""


@dataclass(frozen=True, slots=True)
class ConditionPart:
    """A subexpression of an action's guard that TLC evaluates only conditionally, such as `b` in `a => b`.

    `operator` names the action, and `place` is the module, line and column at which `text` begins.
    """

    operator: str
    conjunct: str
    text: str
    place: tlc.Place


def parts(manifest: Manifest) -> list[ConditionPart]:
    """Return the conditionally evaluated subexpressions, such as `b` in `a => b`, of the guards of replayed actions.

    Raises CannotCheck if the manifest has no hand-written trace module, or if an action is not a flat list of
    conjuncts.
    """
    source = source_of(manifest)
    found = (
        ConditionPart(operator.name, source.text(conjunct), source.text(part), _place(part))
        for operator in operators(manifest, source)
        for conjunct in operator.conjuncts
        if not conjunct.has_prime
        for part in sorted(_conditional(conjunct), key=_place)
    )
    return list(dict.fromkeys(found))


def _conditional(conjunct: Expression) -> Iterator[Expression]:
    for each in conjunct.walk():
        for part in each.operands[1:] if each.operator in _CONDITIONAL else ():
            if part.kind != Kind.NUMBER and part.operator not in ("TRUE", "FALSE"):
                yield part


def _place(part: Expression) -> tlc.Place:
    """Return where TLC counts the evaluation of an expression, which for a junction is at its first operand."""
    while part.operator in (ex.AND, ex.OR):
        part = part.operands[0]
    assert part.span is not None
    return part.span.module, part.span.line, part.span.column


def evaluated(tool: tlc.Tool, manifest: Manifest, run: Path, *, timeout_s: float | None = None) -> frozenset[tlc.Place]:
    """Replay a run's traces, and return the starting (module, line, column) of each expression that TLC evaluated.

    Raises CannotCheck if the run has no traces for the manifest, or if they cannot be replayed.
    """
    traces = read_traces(run, manifest)
    behaviours = {key: own for key, own in enumerate(behaviours_of(traces, manifest)) if len(own)}
    if not behaviours:
        raise CannotCheck(f"{run}: there is no trace of {manifest.name} here")
    counting = replace(tool, options=(*tool.options, *tlc.COUNTING))
    with Replay(manifest, traces, counting, jvms=1, timeout_s=timeout_s) as replay:
        packed = [replay.packer.pack(key, own, replay.packer.records(own)) for key, own in behaviours.items()]
        outcome, _ = replay.run_beside(packed, "Counting", "", "")
    if outcome.error is not None:
        raise CannotCheck(f"{run}: the traces cannot be replayed: {outcome.error}")
    return outcome.evaluated


def operators(manifest: Manifest, source: tla_source.Source) -> list[Definition]:
    """Return the TLA+ operators that replay a manifest's events, and the actions that they call, without duplicates.

    Raises CannotCheck if the manifest has no hand-written trace module, or if one of the operators is not a flat list
    of conjuncts.
    """
    if manifest.spec is not None:
        raise CannotCheck(f"{manifest.path}: has [spec], but this command needs a trace_module written by hand")
    found: dict[str, Definition] = {}
    waiting = [kind.replay for kind in manifest.kinds.values()]
    for name in waiting:
        operator = source.definitions.get(name)
        if operator is None or not _is_flat_list(operator, source):
            raise CannotCheck(
                f"{manifest.modules / manifest.trace_module}.tla: {name} is not a flat list of conjuncts, so its "
                "conditions cannot be weakened one by one"
            )
        found[name] = operator
        for conjunct in operator.conjuncts:
            action = applied_action(conjunct, source)
            if action is not None and action.name not in waiting:
                waiting.append(action.name)
    return list(found.values())


def applied_action(conjunct: Expression, source: tla_source.Source) -> Definition | None:
    """Return the action's definition if a conjunct is a single call of an action, and otherwise None."""
    operator = source.definitions.get(conjunct.operator) if conjunct.operands else None
    return operator if operator is not None and operator.body.has_prime else None


def _is_flat_list(operator: Definition, source: tla_source.Source) -> bool:
    """Return whether a definition is a conjunction that is laid out with bullets, so that it can be edited by lines."""
    return bool(operator.conjuncts) and "!" not in operator.name and source.text(operator.body).startswith("/\\")
