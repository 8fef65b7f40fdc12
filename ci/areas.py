"""The contents of `areas.toml`, which divides the tests into areas and gives each a time budget in the CI gate."""

from functools import cache
from pathlib import Path
from typing import Final

import msgspec


class Area(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A group of tests: its folders, relative to the repository, and the minutes that it may add to the CI gate."""

    budget_minutes: float
    paths: tuple[str, ...]


class Budgets(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The CI gate's time budgets from `areas.toml`: in total, for each stage without areas, and for each area."""

    total_minutes: float
    stage_minutes: dict[str, float]
    areas: dict[str, Area]


BUDGETS: Final = msgspec.toml.decode(Path(__file__).with_suffix(".toml").read_bytes(), type=Budgets)


@cache
def area_of(file: str) -> str:
    """Return the area of a test module, given its path relative to the repository; "" if no area lists its folder."""
    listed = ((path, name) for name, area in BUDGETS.areas.items() for path in area.paths)
    return max(((len(path), name) for path, name in listed if file.startswith(f"{path}/")), default=(0, ""))[1]
