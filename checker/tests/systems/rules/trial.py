"""Tries each weakening of the rules on the kept corruptions: `python -m checker.tests.systems.rules.trial`."""

import cProfile
import importlib
import pkgutil
import sys
import tempfile
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from checker.run import run_file
from checker.systems import amberio as history
from checker.systems.amberio import model
from checker.systems.amberio.operations import ObjectOperation
from checker.tests.systems.rules import arrivals, histories, joins, shared_buckets
from checker.tests.systems.rules.records import Records, RegisterRecords, RunChecker
from checker.tests.systems.rules.weakening import weakenings

CORRUPTIONS: Final = histories.RECORDS | joins.WRONG | arrivals.WRONG | shared_buckets.WRONG
WAIVED: Final[dict[str, str]] = tomllib.loads(Path(__file__).with_name("waived.toml").read_text())
NOTES: Final = (model.limitations, ObjectOperation.as_operation, ObjectOperation.__str__)
"""The functions that are not weakened, because the text that they return never refuses a run."""


def let_through(
    corruptions: Mapping[str, Records | RegisterRecords | shared_buckets.SharedHistory], folder: Path
) -> dict[str, str]:
    """Map each weakening's name to a corruption that is accepted only with the weakening, or to "" if none is."""
    checkers = {name: each.checker_in(folder / str(number)) for number, (name, each) in enumerate(corruptions.items())}
    calls = {name: _calls(run_checker) for name, run_checker in checkers.items() if run_checker()}
    names = [each.name for each in pkgutil.walk_packages(history.__path__, f"{history.__name__}.")]
    found = {}
    for weakening in weakenings([history, run_file, *map(importlib.import_module, names)]):
        if weakening.function not in NOTES:
            reaching = [name for name, called in calls.items() if id(weakening.function.__code__) in called]
            with weakening.applied():
                found[weakening.name] = next((name for name in reaching if _accepts(checkers[name])), "")
    return found


def _calls(run_checker: RunChecker) -> set[int]:
    """Return the ids of the code objects that a check executes. Weakening other code cannot change its verdict."""
    with cProfile.Profile() as profile:
        run_checker()
    return {id(entry.code) for entry in profile.getstats()}


def _accepts(run_checker: RunChecker) -> bool:
    try:
        return not run_checker()
    except (AssertionError, AttributeError, LookupError, TypeError):
        return False  # a checker that crashes has accepted nothing


def main() -> int:
    """Print each weakening with the corruption that it lets through, or its waiver. Return 1 if one has neither."""
    with tempfile.TemporaryDirectory(prefix="rules-") as folder:
        found = let_through(CORRUPTIONS, Path(folder))
    for name, corruption in found.items():
        status = "needed" if corruption else "waived" if name in WAIVED else "MISSED"
        print(f"{status}  {name}\n        {corruption or WAIVED.get(name, 'no corruption gets through')}")
    left = {name for name, corruption in found.items() if not corruption}
    missed = left - WAIVED.keys()
    print(
        f"{len(found)} weakenings, {len(CORRUPTIONS)} corruptions: "
        f"{len(found) - len(left)} let one through, {len(left - missed)} waived, {len(missed)} missed"
    )
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
