"""Generates behaviours by running TLC on random walks through a spec, as its `models/*Walk.tla` defines them."""

import re
from collections.abc import Sequence
from itertools import groupby
from pathlib import Path
from typing import Any, Final, NamedTuple

from checker.errors import CannotCheck
from checker.resources import specs
from checker.tla import tla_value
from checker.tla.tlc import Walks, locate, run
from tracegen.core.errors import HarnessError

LENGTH: Final = 60
SHORT_COUNT_MAX: Final = 100
"""The largest number of walks that counts as a short run of TLC, in which Java's full compiler does not pay off."""
_LABEL: Final = re.compile(r'<<"([A-Z]\w+)"')

Action = tuple[Any, ...]
"""The name of a step, and its arguments."""


class WalkStep(NamedTuple):
    """A step of a behaviour, with the state that the code must have after it."""

    action: Action
    after: object


Behaviour = Sequence[WalkStep]


def module_of(spec: str) -> Path:
    """Return the path of the TLA+ module that defines a spec's walks, such as KeyRotationWalk.tla for "keyrotation"."""
    return next(path for path in specs().glob("*/models/*Walk.tla") if path.stem.lower() == f"{spec}walk")


def libraries_of(spec: str) -> list[Path]:
    """Return the folders with the modules that the walks of a spec extend."""
    return [module_of(spec).parents[1], specs() / "register", specs() / "register" / "models"]


def step_names(spec: str) -> set[str]:
    """Return the names of all steps that the walks of a spec can take."""
    return set(_LABEL.findall(module_of(spec).read_text(encoding="utf-8")))


def walk(spec: str, count: int, seed: int) -> Sequence[Behaviour]:
    """Generate `count` behaviours of up to LENGTH steps. Raises HarnessError if TLC cannot do it."""
    module = module_of(spec)
    try:
        outcome = run(
            locate(),
            module,
            module.with_suffix(".cfg"),
            libraries=libraries_of(spec),
            is_short=count <= SHORT_COUNT_MAX,
            walks=Walks(count, LENGTH, seed),
        )
    except CannotCheck as error:
        raise HarnessError(str(error)) from None
    if outcome.error is not None:
        raise HarnessError(f"TLC could not walk: {outcome.error}")
    return read(outcome.printed)


def read(lines: Sequence[str]) -> Sequence[Behaviour]:
    """Parse the behaviours in TLC's output. TLC repeats a state when it computes successors; repeats are skipped."""
    behaviours: list[list[WalkStep]] = []
    for line, _ in groupby(line for line in lines if "step" in line):
        _, level, action, after = _plain(tla_value.parse(line.strip().strip('"').replace('\\"', '"')))
        if level == 1:
            behaviours.append([])
        behaviours[-1].append(WalkStep(action, after))
    return behaviours


def _plain(value: tla_value.Value) -> Any:
    """Convert a TLA+ value to plain Python. A function on 1..n becomes a tuple, and any other function a dict."""
    if isinstance(value, int):
        return value
    if isinstance(value, tla_value.Text):
        return value.text
    if isinstance(value, tla_value.Set):
        return set(map(_plain, value.members))
    items = {_plain(key): _plain(item) for key, item in value.pairs}
    return tuple(items.values()) if list(items) == list(range(1, len(items) + 1)) else items
