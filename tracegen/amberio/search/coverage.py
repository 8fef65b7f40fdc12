"""The coverage of the TLA+ specification by a set of runs, and the ranking of runs by their coverage.

Coverage counts actions and their branches. A branch is one value of a field that spec/register/manifest.toml lists in
an action's `branches`.
"""

import heapq
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from math import fsum
from typing import Final, TypeVar

from checker.errors import CannotCheck
from checker.support.resources import spec_file
from checker.trace import manifest
from tracegen.amberio import MANIFEST_NAME
from tracegen.amberio.cluster.reached import Reached
from tracegen.core.errors import HarnessError

Branch = tuple[str, str]
"""A case of a spec action, such as ("Claim", "outcome=replayed"). The second member is "" for the action itself."""

UNREACHABLE: Final[dict[Branch, str]] = {
    ("Claim", "outcome=replayed"): "a claim finds nothing, so none of its writes was recorded",
    (
        "Claim",
        "operation=read",
    ): "replicas disagree on a path, and the preferred one, which reads, does not know it",
    ("RestartWithoutDisk", ""): "it takes a restart and then a failed disk, as integration/storage has them",
    ("PromiseNext", ""): "it takes a crash or a failed sync between a claim's commit and its line in the trace",
    ("Claim", "operation=amend"): "what is amended was read first, so somebody wrote it without a claim just before",
}
"""The branches of the spec that clients cannot cause, or only by a very rare coincidence, each with the reason."""

OF_THE_ORIGIN: Final = frozenset(
    re.findall(r"\bK_(\w+) +/\\ Replay", spec_file("spec/tiering/TieringTrace.tla").read_text(encoding="utf-8"))
)
"""The actions of Tiering.tla, which only runs with an origin have."""

WITH_AN_ORIGIN: Final = frozenset({("Collect", "was_finalized=true")})
"""The branches of actions outside Tiering.tla that occur only in runs with an origin."""


def branches_of(tuples: Iterable[Reached]) -> frozenset[Branch]:
    """Return the spec actions and branches that runs have covered, as (action, "") and (action, "field=value").

    Each input tuple is an action's name, followed by the values of the branch fields that the manifest lists for it.
    """
    fields = _fields()
    found: set[Branch] = set()
    for action, *values in tuples:
        found.add((action, ""))
        found.update((action, f"{field}={value}") for field, value in zip(fields.get(action, ()), values, strict=False))
    return frozenset(found)


def never_reached(tuples: Iterable[Reached]) -> list[Branch]:
    """Return the spec actions and branches that runs have not covered, in the manifest's order.

    Each input tuple is the name of an action that a run took, followed by the values of its branch fields. The branches
    in `UNREACHABLE` are omitted.
    """
    reached = branches_of(tuples)
    return [branch for branch in _all() if branch not in reached and branch not in UNREACHABLE]


def describe(branch: Branch) -> str:
    return " ".join(part for part in branch if part)


@cache
def _manifest() -> manifest.Manifest:
    try:
        return manifest.read(spec_file(MANIFEST_NAME))
    except CannotCheck as error:
        raise HarnessError(str(error)) from error


@cache
def _fields() -> dict[str, tuple[str, ...]]:
    return {name: kind.branches for name, kind in _manifest().kinds.items()}


@cache
def _all() -> tuple[Branch, ...]:
    spec = _manifest()
    found: list[Branch] = []
    for name, kind in spec.kinds.items():
        found.append((name, ""))
        for field in kind.branches:
            domain = spec.domains[kind.fields[field]]
            values = ("false", "true") if domain.type == "bool" else domain.values
            found.extend((name, f"{field}={value}") for value in values)
    return tuple(found)


# -- ranking: an order of seeds in which the first few cover the most
# This is the "additional" strategy of Rothermel et al., Prioritizing Test Cases for Regression Testing, 2001, with
# diminishing returns: reaching something once seldom shows its bug, so each repetition still counts, but less. A large
# search at night can thus choose the few seeds that gate merges by day.

Run = TypeVar("Run", int, str)

RANKED_MAX: Final = 200
REPETITION: Final = 0.5
"""The factor by which the worth of a coverage feature falls each time that another run covers it."""


def features(reached: Iterable[Reached], faults: Iterable[str]) -> frozenset[Reached]:
    """Return the coverage features of a run, by which runs are ranked.

    The result contains each tuple in `reached`, which is a spec action with the class of state in which it was taken.
    It also contains ("fault", kind, action) for each combination of a kind in `faults` and a reached action.
    """
    states = frozenset(reached)
    return states | {("fault", fault, state[0]) for fault in faults for state in states}


def ranked(
    runs: Mapping[Run, frozenset[Reached]], cost: Callable[[Run], float] = lambda _: 1.0, first: Sequence[Run] = ()
) -> list[Run]:
    """Order runs so that each adds the most coverage for its cost to the runs before it.

    All actions weigh about the same, however many classes of states they have; otherwise, Propose would decide alone.

    Args:
        runs: The `features` of each run, by its seed or name.
        cost: Returns the cost of a run, a positive number such as its CPU-seconds.
        first: The runs that begin the result, whatever they cover.

    Returns:
        The best runs, up to RANKED_MAX of them.
    """
    everything = frozenset[Reached]().union(*runs.values())
    classes = Counter(map(_kind, everything))
    worth = {feature: 1 / classes[_kind(feature)] for feature in everything}
    best: list[Run] = []

    def entry(run: Run) -> tuple[float, Run]:
        return -fsum(worth[feature] for feature in runs[run]) / cost(run), run

    def take(run: Run) -> None:
        best.append(run)
        for feature in runs[run]:
            worth[feature] *= REPETITION

    for run in first:
        take(run)
    left = sorted(entry(run) for run in runs if run not in first)
    while left and len(best) < RANKED_MAX:
        now = entry(left[0][1])
        if now == left[0]:
            take(heapq.heappop(left)[1])
        else:  # scores only fall, so the others need no update
            heapq.heapreplace(left, now)
    return best


def _kind(feature: Reached) -> str:
    return feature[1] if feature[0] == "fault" else feature[0]
