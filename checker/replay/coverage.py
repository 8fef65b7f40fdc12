"""Counts how often the traces of a run took each action of a spec, and each branch of an action.

Only accepted events are counted, at no cost to TLC. A branch is a value of one of the enum and bool fields that the
manifest names for an event's kind, such as an outcome. Branches that were never taken are listed, because the run says
nothing about them.
"""

from array import array
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter
from typing import Any, Final

from checker.trace.load import Traces
from checker.trace.manifest import Manifest
from checker.trace.pack import Record

ALL: Final = "all"
"""The key in an action's row of the coverage table that counts all events of the action, whatever their branch."""


class Coverage:
    """A counter of a run's events by action and by branch, which is a value of a field such as the outcome.

    Call `add` with the events of each trace, and `remove` with the events that turn out not to be accepted.
    """

    def __init__(self, manifest: Manifest, traces: Traces) -> None:
        self._manifest = manifest
        self._traces = traces
        self._counts: Counter[tuple[int, Any]] = Counter()
        self._getters: dict[int, Callable[[Record], Any]] = {}
        for number, name in enumerate(traces.kinds):
            if name in manifest.kinds:
                branches = manifest.kinds[name].branches
                self._getters[number] = attrgetter(*branches) if branches else _nothing

    def add(self, indices: "array[int]", records: Sequence[Record]) -> None:
        kinds, getters = self._traces.kind, self._getters
        self._counts.update(
            [(kinds[index], getters[kinds[index]](record)) for index, record in zip(indices, records, strict=True)]
        )

    def remove(self, indices: "array[int]", records: Sequence[Record]) -> None:
        kinds, getters = self._traces.kind, self._getters
        self._counts.subtract(
            [(kinds[index], getters[kinds[index]](record)) for index, record in zip(indices, records, strict=True)]
        )

    def table(self) -> dict[str, dict[str, int]]:
        """Return the number of events by action and then by branch, with 0 for those never taken.

        An example is `{"Vote": {"all": 3, "granted=false": 0, "granted=true": 3}}`, where "all" is the action's total.
        """
        table = {name: self._branches(name) for name in self._manifest.kinds}
        for (number, values), count in self._counts.items():
            name = self._traces.kinds[number]
            row, fields = table[name], self._manifest.kinds[name].branches
            row[ALL] += count
            for field, value in zip(fields, values if len(fields) > 1 else (values,), strict=False):
                row[_branch(field, value)] += count
        return table

    def _branches(self, name: str) -> dict[str, int]:
        kind = self._manifest.kinds[name]
        row = {ALL: 0}
        for field in kind.branches:
            domain = self._manifest.domains[kind.fields[field]]
            values: Sequence[object] = (False, True) if domain.type == "bool" else domain.values
            row.update((_branch(field, value), 0) for value in values)
        return row


def never_taken(table: Mapping[str, Mapping[str, int]]) -> list[str]:
    """Return the actions and branches whose count in a coverage table is 0, such as "Vote granted=false".

    An action that was never taken is listed once, without its branches.
    """
    lines = []
    for action, branches in table.items():
        if branches[ALL] == 0:
            lines.append(action)
        else:
            lines.extend(f"{action} {branch}" for branch, count in branches.items() if count == 0)
    return lines


def _branch(field: str, value: object) -> str:
    return f"{field}={str(value).lower() if isinstance(value, bool) else value}"


def _nothing(record: Record) -> tuple[()]:
    return ()
