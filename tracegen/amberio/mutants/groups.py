"""Group testing (Dorfman, 1943): run a server with many mutants at once, and separate them only if it fails.

Most runs reveal none of the mutants that are hard to find, so one run can cover all of them. A mutant counts as caught
only in a run of its own. One mutant may hide another in a group, so this method can find fewer mutants than separate
runs would, but never more. This module does no I/O.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import product
from typing import TypeVar

from tracegen.amberio.mutants.catalogue import SourceRange

Failure = TypeVar("Failure")
Group = tuple[str, ...]


def grouped(ranges: Mapping[str, Sequence[SourceRange]], size_max: int) -> list[Group]:
    """Divide mutants into groups of at most `size_max`, in which no two mutants change overlapping text.

    `ranges` maps each mutant's name to the source ranges that it changes. Each mutant joins the first group that fits.
    """
    groups: list[list[str]] = []
    for mutant, own in ranges.items():
        for group in groups:
            taken = (place for other in group for place in ranges[other])
            if len(group) < size_max and not any(one.overlaps(other) for one, other in product(own, taken)):
                group.append(mutant)
                break
        else:
            groups.append([mutant])
    return [tuple(sorted(group)) for group in groups]  # the same mutants can then run in the same process again


def culprits(group: Group, fails: Callable[[Group], Failure | None]) -> Iterator[tuple[str, Failure]]:
    """Bisect a group of mutants, and yield the name and the failure of each mutant that fails a run on its own.

    `fails` executes the run with the given mutants, and returns the failure, or None if the run passes. A group that
    passes is not divided further.
    """
    failure = fails(group)
    if failure is None:
        return
    if len(group) == 1:
        yield group[0], failure
        return
    middle = len(group) // 2
    yield from culprits(group[:middle], fails)
    yield from culprits(group[middle:], fails)
