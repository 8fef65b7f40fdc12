"""Runs TLC's simulator on a spec, and reads behaviours from the lines that `labelling.py` describes."""

import tempfile
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import lru_cache
from os import PathLike
from pathlib import Path
from typing import Final

from checker.behaviours import labelling
from checker.behaviours.behaviour import Behaviour, Behaviours, SpecStep, TlaState
from checker.behaviours.values import plain
from checker.errors import CannotCheck
from checker.specs.new_spec import outline as outlines
from checker.support.text import read_text
from checker.tla import tla_value, tlc
from checker.tla.libraries import write_modules
from checker.tla.tla_value import Function, Text, Value

COUNT: Final = 100
STEPS: Final = 30
SEED: Final = 1
SHORT_STEPS_MAX: Final = 6_000
"""The largest total number of steps for which Java's full compiler does not pay off."""
_STEP: Final = '<<"step", '
_SUCCESSOR: Final = '<<"successor", '


def simulate(
    module: str | PathLike[str],
    config: str | PathLike[str] | None = None,
    *,
    count: int = COUNT,
    steps: int = STEPS,
    seed: int = SEED,
    libraries: Sequence[str | PathLike[str]] = (),
    timeout_s: float = 900.0,
    tlc_jar: Path | None = None,
    printed_actions: Collection[str] = (),
) -> Behaviours:
    """Generate random behaviours of a TLA+ spec. The same arguments and release of TLC give the same behaviours.

    Args:
        module: The .tla file.
        config: TLC's configuration. The default is the .cfg file next to the module. Its constants, constraints and
            invariants apply. Its properties are not checked, and a deadlock only ends a behaviour.
        count: The number of behaviours.
        steps: The largest number of steps in a behaviour.
        libraries: Further folders and jars to search for modules.
        tlc_jar: The TLC to use instead of the one that the commands would choose.
        printed_actions: The names of all actions, only for a module that labels and prints its own steps. Such a
            module runs as it is. docs/verify/specs.md#drive-your-code-from-a-spec has the format.

    Raises:
        CannotCheck: A file is missing or invalid, TLC fails or exceeds `timeout_s`, the spec violates one of its
            invariants, or no behaviour has a step.
    """
    if count < 1 or steps < 1:
        raise CannotCheck(f"count is {count} and steps is {steps}; both must be at least 1")
    module = Path(module)
    config = Path(config or module.with_suffix(".cfg"))
    tool, folders = tlc.locate(tlc_jar), [module.parent, *map(Path, libraries)]
    with tempfile.TemporaryDirectory(prefix="checker-") as scratch:
        if printed_actions:
            files, actions = (module, config), {name: list[str]() for name in printed_actions}
        else:
            files, actions = _labelled(outlines.read(tool.parser, module, config, {}, folders), config, Path(scratch))
        walks = tlc.Walks(count, steps + 1, seed)  # a state is printed only when TLC tries to leave it
        is_short = count * steps <= SHORT_STEPS_MAX
        outcome = tlc.run(tool, *files, libraries=folders, walks=walks, is_short=is_short, timeout_s=timeout_s)
    _require_success(outcome, module, config, seed)
    found = _behaviours(outcome.printed)
    if all(len(behaviour) == 1 for behaviour in found):
        raise CannotCheck(
            f"{module}: no behaviour has a step; check Init, and the constants and constraints in {config}"
        )
    return Behaviours(module.stem, seed, actions, found, steps)


def _labelled(outline: outlines.Outline, config: Path, scratch: Path) -> tuple[tuple[Path, Path], dict[str, list[str]]]:
    """Write the labelling module and its configuration. Return their paths, and the parameters of each action."""
    settings = read_text(config)
    if not (calls := labelling.action_calls(outline, settings)):
        raise CannotCheck(f"{outline.module}: its next-state relation has no action; name another in {config}")
    write_modules({**outline.translations, labelling.MODULE: labelling.module_text(outline, settings, calls)}, scratch)
    module = scratch / f"{labelling.MODULE}.tla"
    module.with_suffix(".cfg").write_text(labelling.config_text(settings), encoding="utf-8")
    return (module, module.with_suffix(".cfg")), {call.name: list(call.arguments) for call in calls}


def _require_success(outcome: tlc.TlcResult, module: Path, config: Path, seed: int) -> None:
    advice = f"`checker model {module} --config {config}`"
    if outcome.violated is not None:
        raise CannotCheck(
            f"{module.stem} violates its own invariant {outcome.violated} (seed {seed}); correct the spec, or leave "
            f"the invariant out. {advice} searches for the shortest counterexample."
        )
    if outcome.is_exhausted:
        raise CannotCheck(f"TLC cannot simulate {module.stem}: {outcome.error}; ask for fewer or shorter behaviours")
    if outcome.error is not None:
        is_lost = any("Error code not found" in line for line in outcome.printed)  # a bug of the simulator in TLC 2.15
        error = "it failed to evaluate an expression" if is_lost else outcome.error
        raise CannotCheck(f"TLC cannot simulate {module.stem}: {error}\n{advice} may say more.")


def _behaviours(printed: Iterable[str]) -> list[Behaviour]:
    found: list[list[SpecStep]] = []
    for line, successors in _visits(printed):
        match [item for _, item in _parsed(line).pairs]:
            case _, 1, Function() as label, state:
                found.append([_step(label, state, ())])
            case _, level, Function() as label, state if found and level == len(found[-1]) + 1:
                found[-1].append(_step(label, state, successors))
            case _:
                raise CannotCheck(f"TLC printed a step that is malformed or out of order: {line:.300}")
    return list(found)


def _visits(printed: Iterable[str]) -> Iterator[tuple[str, list[str]]]:
    """Yield the line of each visited state, with the successors of the state before it.

    TLC prints a state again for each action that it tries. These repeats are skipped.
    """
    last, successors = "", list[str]()
    for quoted in printed:
        line = plain(Text(quoted.strip()[1:-1]))
        if line.startswith(_SUCCESSOR) and labelling.SEPARATOR in line:
            successors.append(line.removeprefix(_SUCCESSOR).removesuffix(">>"))
        elif line.startswith(_STEP) and not _is_repeat(line, last):
            yield line, successors
            last, successors = line, []


def _is_repeat(line: str, last: str) -> bool:
    """Return whether two lines have the same value. TLC may reorder the fields of a record when it compares it."""
    has_same_level = line.split(",", 2)[:2] == last.split(",", 2)[:2]
    return line == last or (has_same_level and plain(_parsed(line)) == plain(_parsed(last)))


def _step(label: Function, state: Value, successors: Iterable[str]) -> SpecStep:
    name, *arguments = (item for _, item in label.pairs)
    candidates = (each.partition(labelling.SEPARATOR) for each in dict.fromkeys(successors))
    allowed = (_parsed(after) for other, _, after in candidates if plain(_parsed(other)) == plain(label))
    alternatives = tuple(_variables(each) for each in allowed if plain(each) != plain(state))
    return SpecStep(plain(name), tuple(arguments), _variables(state), alternatives)


def _variables(state: Value) -> TlaState:
    if isinstance(state, Function) and state.is_record:
        return dict(sorted((plain(name), value) for name, value in state.pairs))
    return {"state": state}


@lru_cache(maxsize=1024)
def _parsed(text: str) -> Function:
    value = tla_value.parse(text)
    if not isinstance(value, Function):
        raise CannotCheck(f"TLC printed a value that cannot be read; all values must be finite: {text:.300}")
    return value
