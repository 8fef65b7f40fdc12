r"""Finds out which parts of a spec's conditions TLC evaluated while it replayed the traces of a run.

An accepted trace says nothing about `b` in `a => b` if `a` never held, nor in `a \/ b` if `a` always held, because TLC
never evaluated `b`. TLC counts how often it evaluates each expression, and this module maps the counts to parts of
conjuncts.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.replay.driver import source_of
from checker.replay.replay import Replay
from checker.tla import tla_source, tlc
from checker.trace.behaviours import behaviours_of, read_traces
from checker.trace.manifest import Manifest

BEFORE: Final = ("=>", "\\/", "THEN", "ELSE")
"""The TLA+ tokens that precede an expression which TLC evaluates only under some condition."""
_NO_PLACE: Final = ("(", "/\\", "\\/")
"""Tokens that may begin an expression, but that TLC skips when it reports where the expression begins."""
_OPENING: Final = ("(", "[", "{", "<<")
_CLOSING: Final = (")", "]", "}", ">>", "ELSE")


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
    found: list[ConditionPart] = []
    for operator in operators(manifest, source):
        lines = source.texts[operator.module].split("\n")
        for conjunct, own in zip(operator.conjuncts, operator.lines, strict=True):
            if not tla_source.has_prime(conjunct):
                found += _parts(operator, conjunct, own.start, [lines[number] for number in own])
    return found


def _parts(operator: tla_source.Definition, conjunct: str, first: int, lines: Sequence[str]) -> Iterator[ConditionPart]:
    text = "\n".join(lines)
    tokens = list(tla_source.tokens(text))
    for number, (_, token) in enumerate(tokens):
        if token not in BEFORE or number == 0:
            continue
        begins = next((each for each in tokens[number + 1 :] if each[1] not in _NO_PLACE), None)
        if begins is None or begins[1] in ("TRUE", "FALSE") or begins[1].isdigit():
            continue
        line, column = text.count("\n", 0, begins[0]), begins[0] - text.rfind("\n", 0, begins[0])
        part = text[tokens[number + 1][0] : _end(tokens[number + 1 :], len(text))]
        yield ConditionPart(
            operator.name, conjunct, " ".join(part.split()), (operator.module, first + line + 1, column)
        )


def _end(tokens: Sequence[tuple[int, str]], end: int) -> int:
    """Return the offset of the first unmatched closing bracket or ELSE among `tokens`, or `end` if there is none."""
    depth = 0
    for at, token in tokens:
        depth += (token in _OPENING) - (token in _CLOSING)
        if depth < 0:
            return at
    return end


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


def operators(manifest: Manifest, source: tla_source.Source) -> list[tla_source.Definition]:
    """Return the TLA+ operators that replay a manifest's events, and the actions that they call, without duplicates.

    Raises CannotCheck if the manifest has no hand-written trace module, or if one of the operators is not a flat list
    of conjuncts.
    """
    if manifest.spec is not None:
        raise CannotCheck(f"{manifest.path}: has [spec], but this command needs a trace_module written by hand")
    found: dict[str, tla_source.Definition] = {}
    waiting = [kind.replay for kind in manifest.kinds.values()]
    for name in waiting:
        operator = source.definitions.get(name)
        if operator is None or not operator.conjuncts:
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


def applied_action(conjunct: str, source: tla_source.Source) -> tla_source.Definition | None:
    """Return the action's definition if a conjunct is a single call of an action, and otherwise None."""
    called = tla_source.call(conjunct)
    operator = source.definitions.get(called[0]) if called else None
    return operator if operator is not None and operator.is_action else None
