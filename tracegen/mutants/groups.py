"""Group testing (Dorfman, 1943): many mutants are put into one server, and taken apart only if its run fails. Pure.

Most runs show none of the mutants that are hard to find, so one run can cover all of them. A mutant counts as caught
only in a run of its own. One mutant may hide another in a group, so that fewer are found this way, never more.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import product
from typing import TypeVar

from tracegen.mutants.catalogue import SourceRange

Failure = TypeVar("Failure")
Group = tuple[str, ...]


def grouped(ranges: Mapping[str, Sequence[SourceRange]], size_max: int) -> list[Group]:
    """Put each mutant into the first group that is not full, and no other that changes the same text."""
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
    """The mutants with which a run fails alone, and how. `fails` makes that run with some mutants."""
    failure = fails(group)
    if failure is None:
        return
    if len(group) == 1:
        yield group[0], failure
        return
    middle = len(group) // 2
    yield from culprits(group[:middle], fails)
    yield from culprits(group[middle:], fails)
