"""Reads `areas.toml`, which divides the tests into areas and gives each area a budget of time in the gate."""

from functools import cache
from pathlib import Path
from typing import Final

import msgspec


class Area(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The folders of an area's tests, relative to the repository, and the minutes that they may add to the gate."""

    budget_minutes: float
    paths: tuple[str, ...]


class Budgets(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of `areas.toml`."""

    total_minutes: float
    lint_minutes: float
    areas: dict[str, Area]


BUDGETS: Final = msgspec.toml.decode(Path(__file__).with_suffix(".toml").read_bytes(), type=Budgets)


@cache
def area_of(file: str) -> str:
    """Return the area of a test module, given its path relative to the repository; "" if no area lists its folder."""
    listed = ((path, name) for name, area in BUDGETS.areas.items() for path in area.paths)
    return max(((len(path), name) for path, name in listed if file.startswith(f"{path}/")), default=(0, ""))[1]
