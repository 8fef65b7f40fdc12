"""Simulates a spec with TLC to get a short behaviour, with the action and the parameters of each step."""

import re
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, cast

from checker.errors import CannotCheck
from checker.replay import driver
from checker.specs.new_spec.outline import Action, Outline
from checker.tla import tlc
from checker.tla.libraries import write_modules
from checker.tla.literals import as_json, model_constants, with_model_values
from checker.tla.mismatch import brief
from checker.tla.tla_value import parse

WALKS: Final = tlc.Walks(count=10, length=25, seed=1)
SEARCHED_STATES_MAX: Final = 2_000
TIMEOUT_S: Final = 120.0
_STATE: Final = re.compile(r'^<<\s*"STATE",')


@dataclass(frozen=True, slots=True)
class Taken:
    """A step of a simulated behaviour: its action and parameters, and the spec's variables before and after it.

    Each mapping has JSON values by name.
    """

    action: Action
    parameters: Mapping[str, Any]
    before: Mapping[str, Any]
    after: Mapping[str, Any]


def walk(tool: tlc.Tool, outline: Outline) -> tuple[list[Taken], list[str]]:
    """Simulate a few random behaviours of a spec, and return the one with the most distinct actions.

    The result has the behaviour's steps, and notes for the user. If the spec can violate an invariant, as puzzles do on
    purpose, the behaviour avoids the violation.

    Raises:
        CannotCheck: TLC fails or finds no step, or an invariant is violated while some constants are only guessed.
    """
    outcome, notes = _run(tool, outline, WALKS), []
    if outcome.violated is not None and not outline.guessed:
        notes.append(f"{outline.module} itself can violate {outcome.violated}; a trace that does so is refused")
        outcome = _run(tool, outline, WALKS, guards=outline.invariants)
    guesses = "".join(
        f"\n{name} was guessed to be {outline.constants[name]}; see --constant" for name in outline.guessed
    )
    if outcome.violated is not None:
        raise CannotCheck(
            f"{outline.module} violates its own invariant {outcome.violated}; model-check it, or "
            f"leave it out of --config{guesses}"
        )
    if outcome.error is not None:
        # The simulator of TLC 2.15 loses the messages of errors; a short search may hit the same one.
        error = outcome.error if outcome.timed_out else _run(tool, outline, None).error or "a step has no value"
        raise CannotCheck(f"TLC cannot run {outline.module}: {brief(error)}{guesses}")
    walks: list[list[Taken]] = [[]]
    before: dict[str, Any] = {}
    for line in filter(_STATE.match, outcome.printed):
        _, (depth, number, arguments), values = cast(list[Any], as_json(parse(line)))
        after = dict(zip(outline.source.variables, values, strict=True))
        if depth == 0:
            walks.append([])
        elif depth > len(walks[-1]):
            action = outline.actions[number]
            walks[-1].append(Taken(action, dict(zip(dict(action.bounds), arguments, strict=True)), before, after))
        before = after
    if not any(walks):
        raise CannotCheck(f"no action of {outline.module} changes its initial state{guesses}")
    return max(walks, key=lambda steps: (len({step.action.name for step in steps}), len(steps))), notes


def _run(tool: tlc.Tool, outline: Outline, walks: tlc.Walks | None, guards: Sequence[str] = ()) -> tlc.TlcResult:
    """Run TLC on the spec so that it prints its states. If `walks` is None, a short search replaces the simulation.

    TLC enters only states that satisfy the predicates named in `guards`.
    """
    entered = "".join(f" /\\ ({name})'" for name in guards)
    definitions, assignments = driver.constants(outline.constants, outline.source.levels)
    definitions = with_model_values(definitions, outline.model_values)
    assignments = driver.model_assignments(outline.model_values) + assignments
    init = driver.conjunction([*outline.init, *guards, "traceLast = <<0, 0, <<>> >>"])
    variables = f"<<{', '.join(outline.source.variables)}>>"
    steps = " \\/ ".join(_step(number, action) for number, action in enumerate(outline.actions))
    invariants = "".join(f"INVARIANT {name}\n" for name in outline.invariants)
    bound = "" if walks else "CONSTRAINT TraceBound\n"
    with tempfile.TemporaryDirectory(prefix="checker-") as scratch:
        module, config = Path(scratch) / "TraceWalk.tla", Path(scratch) / "TraceWalk.cfg"
        write_modules(outline.translations, Path(scratch))
        module.write_text(
            f"---- MODULE TraceWalk ----\nEXTENDS {outline.module}, Integers, TLC\n"
            f"CONSTANTS {', '.join(model_constants(outline.model_values))}\nVARIABLE traceLast\n{definitions}"
            f"TraceInit ==\n    {driver.hanging(init, 4)}\n"
            f'TraceNext == PrintT(<<"STATE", traceLast, {variables} >>) /\\ ({steps}) /\\ {variables}\' # {variables}'
            f"{entered}\n"
            f'TraceBound == traceLast[1] = 0 \\/ TLCGet("distinct") < {SEARCHED_STATES_MAX}\n====\n',
            encoding="utf-8",
        )
        config.write_text(
            f"INIT TraceInit\nNEXT TraceNext\n{assignments}{invariants}{bound}",
            encoding="utf-8",
        )
        return tlc.run(tool, module, config, is_short=True, timeout_s=TIMEOUT_S, libraries=outline.folders, walks=walks)


def _step(number: int, action: Action) -> str:
    bounds = "".join(f"\\E {name} \\in ({members}) : " for name, members in action.bounds)
    arguments = ", ".join(dict(action.bounds))
    formula = action.printer.operand(action.formula)
    return f"\n({bounds}{formula} /\\ traceLast' = <<traceLast[1] + 1, {number}, <<{arguments}>> >>)"
