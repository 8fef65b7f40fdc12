"""Generates behaviours by running TLC on random walks through a spec, as its `models/*Walk.tla` defines them."""

import re
from pathlib import Path
from typing import Final

from checker.behaviours import Behaviours, simulate
from checker.support.resources import specs

LENGTH: Final = 60
_LABEL: Final = re.compile(r'<<"([A-Z]\w+)"')


def module_of(spec: str) -> Path:
    """Return the path of the TLA+ module that defines a spec's walks, such as KeyRotationWalk.tla for "keyrotation"."""
    return next(path for path in specs().glob("*/models/*Walk.tla") if path.stem.lower() == f"{spec}walk")


def libraries_of(spec: str) -> list[Path]:
    """Return the folders with the modules that the walks of a spec extend."""
    return [module_of(spec).parents[1], specs() / "register", specs() / "register" / "models"]


def step_names(spec: str) -> set[str]:
    """Return the names of all steps that the walks of a spec can take."""
    return set(_LABEL.findall(module_of(spec).read_text(encoding="utf-8"))) - {"Init"}


def walk(spec: str, count: int, seed: int) -> Behaviours:
    """Generate `count` behaviours of up to LENGTH states. Raises CannotCheck if TLC cannot do it."""
    return simulate(
        module_of(spec),
        count=count,
        steps=LENGTH - 1,
        seed=seed,
        libraries=libraries_of(spec),
        printed_actions=step_names(spec),
    )
