"""Generates a module that extends an unchanged spec, and prints the action and the arguments of each step.

TLC 2.15 does not report arguments, so the module keeps a label `<<name, arguments...>>` in a variable of its own. It
prints two kinds of line:

    <<"step", level, label, state>>               the state whose successors TLC is about to compute
    <<"successor", label, "TraceState", state>>   one of those successors

The module has one disjunct for each name of an action. TLC's simulator draws an enabled disjunct, and computes all of
its successors before it draws one. The output therefore has every state to which the chosen call could have led.
"""

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from checker.specs.new_spec.outline import Outline, arguments
from checker.tla import expression as ex
from checker.tla import tlc_config
from checker.tla.actions import Context, named_actions
from checker.tla.expression import Bound, Expression, Kind
from checker.tla.tla_source import Source

MODULE: Final = "TraceBehaviours"
SEPARATOR: Final = ', "TraceState", '


@dataclass(frozen=True, slots=True)
class ActionCall:
    """A place at which the next-state relation takes an action.

    `parts` has the quantifiers and conjuncts that make up such a step, in the order in which TLC must evaluate them.
    """

    name: str
    arguments: Mapping[str, Expression]
    parts: Context


def action_calls(outline: Outline, config: str) -> list[ActionCall]:
    """Split a spec's next-state relation into calls of actions. `config` is the text of its TLC configuration."""
    opaque = outline.source.without(tlc_config.assignments(config))  # a replaced action must be called, not copied
    return list(_calls(outline.source, opaque, opaque.expanded(outline.next) or outline.next, (), Counter()))


def module_text(outline: Outline, config: str, calls: Sequence[ActionCall]) -> str:
    """Return the text of the module. It applies the configuration's constraints itself, after printing a successor."""
    constraints = tlc_config.names(config, "CONSTRAINT")
    init = " /\\ ".join(f"({each})" for each in (*outline.init, *constraints))
    limits = [*(f"{name}'" for name in constraints), *tlc_config.names(config, "ACTION_CONSTRAINT")]
    lines = [
        f"---- MODULE {MODULE} ----",
        f"EXTENDS {outline.module}, TLC",
        "VARIABLE TraceLabel",
        f"TraceState == [{', '.join(f'{name} |-> {name}' for name in outline.source.variables)}]",
        'TraceBefore == PrintT(ToString(<<"step", TLCGet("level"), TraceLabel, TraceState>>))',
        f"TraceAfter == PrintT(ToString(<<\"successor\", TraceLabel'{SEPARATOR}TraceState'>>))",
        *(f"    /\\ {limit}" for limit in limits),
        f'TraceInit == {init} /\\ TraceLabel = <<"Init">>',
        "TraceNext ==",
    ]
    for name in dict.fromkeys(call.name for call in calls):
        places = " \\/ ".join(_labelled(outline.source, call) for call in calls if call.name == name)
        lines.append(f"    \\/ TraceBefore /\\ ({places}) /\\ TraceAfter")
    return "\n".join([*lines, "===="])


def config_text(config: str) -> str:
    """Return the configuration for the module, with the constants and invariants of the spec's configuration."""
    kept = (keyword + body for keyword, body in tlc_config.sections(config) if keyword in ("CONSTANT", "INVARIANT"))
    return "\n".join(["INIT TraceInit", "NEXT TraceNext", *kept, ""])


def _calls(
    source: Source, opaque: Source, relation: Expression, outer: Context, unnamed: Counter[str]
) -> Iterator[ActionCall]:
    for action in named_actions(opaque, ex.built_in(ex.OR, relation)):  # as a disjunct, a lone call stays whole
        formula, context = action.formula, (*outer, *action.context)
        if formula.kind == Kind.DEFINITION:
            yield ActionCall(_method_name(formula.name), dict(arguments(source, formula)), (*context, formula))
        elif (at := _calling_conjunct(formula)) is not None:
            for call in _calls(source, opaque, formula.operands[at], (*context, *formula.operands[:at]), unnamed):
                yield replace(call, parts=(*call.parts, *formula.operands[at + 1 :]))
        elif formula.operator != ex.UNCHANGED:
            name = _enclosing_definition(source, formula)
            unnamed[name] += 1
            bound = [each for part in context if isinstance(part, Bound) for each in part.names]
            values = {source.printer.binding(bound).scope[each]: ex.bound_name(each) for each in bound}
            yield ActionCall(name if unnamed[name] == 1 else f"{name}_{unnamed[name]}", values, (*context, formula))


def _calling_conjunct(formula: Expression) -> int | None:
    r"""Return the index of the only conjunct that calls actions, as in `Send(m) /\ UNCHANGED clock`, or else None."""
    calling = [
        at
        for at, conjunct in enumerate(formula.operands)
        if conjunct.is_action and any(each.kind == Kind.DEFINITION and each.is_action for each in conjunct.walk())
    ]
    return calling[0] if formula.operator == ex.AND and len(calling) == 1 else None


def _enclosing_definition(source: Source, formula: Expression) -> str:
    for name, definition in source.definitions.items():
        if formula.span and any(each.span == formula.span for each in definition.body.walk()):
            return _method_name(name)
    return "Next"


def _method_name(definition: str) -> str:
    """Return a Python name for a definition, such as `Channel_Send` for `Channel(_)!Send`."""
    return re.sub(r"(\(.*?\))?!", "_", definition.partition("#")[0])


def _labelled(source: Source, call: ActionCall) -> str:
    text, printer = "", source.printer
    for part in call.parts:
        if isinstance(part, Bound):
            bounds, printer = printer.bounds([part])
            text += f"\\E {bounds} : "
        else:
            text += f"{printer.operand(part)} /\\ "
    label = ", ".join([f'"{call.name}"', *map(printer.operand, call.arguments.values())])
    return f"({text}TraceLabel' = <<{label}>>)"
