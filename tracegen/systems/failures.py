"""Groups the errors that clients got. No model judges them, so a mistake in a plug-in can hide among them."""

import re
from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from checker.history import Operation

MAX_GROUPS: Final = 6
_VARYING: Final = re.compile(r"\b(?![45]\d\d\b)\w*\d\w*")
"""Words with digits, such as keys, ports and ids; but not the error statuses of HTTP."""


class Failures(Struct, frozen=True):
    """`count` operations had this outcome, and an error like `example`."""

    count: int
    outcome: str
    example: str


def frequent_failures(operations: Iterable[Operation]) -> list[Failures]:
    """The largest groups of operations that did not end ok, largest first."""
    groups: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
    for each in operations:
        if each.outcome != "ok":
            error = " ".join((each.error or "no answer").split())
            groups[each.outcome, _VARYING.sub("", error)].append(error)
    failures = [Failures(len(errors), outcome, errors[0]) for (outcome, _), errors in groups.items()]
    return sorted(failures, key=lambda each: -each.count)[:MAX_GROUPS]
