"""Encodes the values in a trace as small integers for TLC, called ordinals, with one numbering for each domain.

Texts and pairs are numbered separately in each trace, which keeps the numbers small. The numbering preserves any order
in which a spec compares the values. `checker/trace/manifest.py` explains the types of domains.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

from checker.tla.literals import corrupted, literal
from checker.trace.manifest import Domain, Manifest
from checker.trace.states import Symbols

FIELD_MAX: Final = 2**30
"""The exclusive upper bound on an integer field. It leaves room in TLC's 32 bits for the sign and for corruption."""
SHORT_PERIOD: Final = 10**7
"""The period that replaces a domain's own, so that q * period + r fits into TLC's integers as q * SHORT_PERIOD + r."""


class _Symbols(dict[object, int]):
    """A table that numbers values from 1 in order of first lookup, once None has been entered as 0."""

    def __missing__(self, value: object) -> int:
        self[value] = number = len(self)
        return number


class _Integers(dict[object, int]):
    """A table that maps each integer in range to itself. It is a dict so that it can be used like the other tables."""

    def __missing__(self, value: object) -> int:
        if not isinstance(value, int) or not 0 <= value < FIELD_MAX:
            raise KeyError(f"is {value!r}, but an int must lie in 0..{FIELD_MAX - 1}; declare it a rank")
        self[value] = value
        return value


class _Sets(dict[object, int]):
    """A table that numbers sets of nodes in order of first appearance across all traces."""

    def __init__(self, nodes: Mapping[object, int]) -> None:
        super().__init__()
        self._nodes = nodes
        self._numbers: dict[frozenset[int], int] = {}

    def __missing__(self, value: object) -> int:
        assert isinstance(value, tuple)
        members = frozenset(self._nodes[node] for node in value)
        self[value] = number = self._numbers.setdefault(members, len(self._numbers))
        return number

    @property
    def members(self) -> list[list[int]]:
        return [sorted(members) for members in self._numbers]


class _Lists(dict[object, int]):
    """A table that numbers lists of integers in order of first appearance across all traces."""

    def __missing__(self, value: object) -> int:
        assert isinstance(value, tuple)
        if not all(isinstance(item, int) and 0 <= item < FIELD_MAX for item in value):
            raise KeyError(f"is {value!r}, but the integers of a list must lie in 0..{FIELD_MAX - 1}")
        self[value] = number = len(self)
        return number


class _Periodic(dict[object, int]):
    """A table that converts each integer q * period + r to q * SHORT_PERIOD + r, and then consults another table."""

    def __init__(self, table: dict[object, int], period: int) -> None:
        super().__init__()
        self._table, self._period = table, period

    def __missing__(self, value: Any) -> int:
        short = tuple(map(self._shortened, value)) if isinstance(value, tuple) else self._shortened(value)
        self[value] = number = self._table[short]
        return number

    def _shortened(self, value: int) -> int:
        periods, rest = divmod(value, self._period)
        if rest >= SHORT_PERIOD:
            raise KeyError(f"is {value}, but must be less than {SHORT_PERIOD} above a multiple of {self._period}")
        return periods * SHORT_PERIOD + rest


class _Saturating(dict[object, int]):
    """A table that reduces an oversized integer to the nearest that fits, and then consults another table."""

    def __init__(self, table: dict[object, int], period: int) -> None:
        super().__init__()
        self._table, self._period = table, period

    def __missing__(self, value: Any) -> int:
        self[value] = number = self._table[self._fitting(value) if isinstance(value, int) else value]
        return number

    def _fitting(self, value: int) -> int:
        if not self._period:
            return min(value, FIELD_MAX - 1)
        periods, rest = min(divmod(value, self._period), (FIELD_MAX // SHORT_PERIOD - 1, SHORT_PERIOD))
        return periods * self._period + min(rest, SHORT_PERIOD - 1)


class Literals(dict[object, int]):
    """A table that numbers JSON values from 0, in order of first lookup across all traces.

    Index the table with a JSON value to get its number. The stored keys are the values' TLA+ literals. A lookup raises
    KeyError if TLC cannot represent the value.
    """

    def __init__(self, *, sets: bool, model_values: Sequence[str]) -> None:
        super().__init__()
        self._literal = partial(literal, sets=sets, model_values=frozenset(model_values))
        self._values: list[object] = []

    def __getitem__(self, value: object) -> int:
        try:
            number = self.setdefault(self._literal(value), len(self))
        except (ValueError, RecursionError) as error:
            raise KeyError(f"is no TLA+ value: {error}") from error
        if number == len(self._values):
            self._values.append(value)
        return number

    def another(self, number: int) -> int:
        return self[corrupted(self._values[number])]


class Ordinals:
    """The tables that encode logged values as small integers for TLC, called ordinals, with one table for each domain.

    Some domains are numbered anew in each trace. Call `begin` for a trace, and then look up its values as
    `tables[domain][value]`.
    """

    def __init__(self, manifest: Manifest, nodes: Sequence[str]) -> None:
        self.nodes: dict[object, int] = {node: number for number, node in enumerate(nodes, start=1)}
        self.pair_base = len(nodes) + 1
        self.sets = _Sets(self.nodes)
        self.lists = _Lists()
        self._model_values = manifest.model_values
        self._domains = manifest.domains
        self.tables: dict[str, dict[object, int]] = {
            name: self._table(domain) for name, domain in manifest.domains.items()
        }
        self._own = [name for name, domain in manifest.domains.items() if domain.type in ("symbol", "rank", "pair")]
        self.known_first = frozenset(
            name for name in self._own if manifest.domains[name].type != "symbol" or manifest.domains[name].sorted
        )
        """The names of the domains that are numbered in sorted order, so that `begin` needs all of a trace's values."""

    def begin(self, values: Mapping[str, set[Any]]) -> None:
        """Reset the numbering of symbols, ranks and pairs for a new trace.

        `values` must have all of the trace's values for each domain that is numbered in sorted order (`known_first`).
        """
        for name in self._own:
            table = self.tables[name]
            table.clear()
            table[None] = 0
            known = values.get(name)
            if known:
                self._rank(self._domains[name], table, known - {None})

    def symbols(self) -> Symbols:
        """Return the logged value of each non-zero number in the current trace, by domain and then by number.

        Only the domains that are numbered anew in each trace are included.
        """
        tables: dict[str, dict[Any, int]] = {name: self.tables[name] for name in self._own}
        return {name: {at: value for value, at in table.items() if at} for name, table in tables.items()}

    def another(self, name: str, ordinal: int) -> int:
        """Return the number that encodes a different value of the domain `name`, for corrupting a field.

        The value need not occur in any event. An enum or a node wraps around. If such a domain has only one value, the
        result stands for an invented second value (`UNKNOWN` in checker/replay/trace_data.py).
        """
        domain, table = self._domains[name], self.tables[name]
        if isinstance(table, Literals):
            return table.another(ordinal)
        match domain.type:
            case "enum":
                return (ordinal + 1) % max(len(domain.values), 2)
            case "bool":
                return 1 - ordinal
            case "node":
                return ordinal % max(len(self.nodes), 2) + 1
            case _:
                return ordinal + 1

    def _table(self, domain: Domain) -> dict[object, int]:
        match domain.type:
            case "int" | "list":
                table: dict[object, int] = _Integers() if domain.type == "int" else self.lists
                table = _Periodic(table, domain.period) if domain.period else table
                return _Saturating(table, domain.period) if domain.saturates else table
            case "bool":
                return {False: 0, True: 1}
            case "node":
                return self.nodes
            case "set":
                return self.sets
            case "value":
                return Literals(sets=domain.sets, model_values=self._model_values)
            case "enum":
                return {value: number for number, value in enumerate(domain.values)}
            case _:
                return _Symbols()

    def _rank(self, domain: Domain, table: dict[object, int], values: set[Any]) -> None:
        if domain.type != "pair":
            table.update((value, number) for number, value in enumerate(sorted(values), start=1))
            return
        rounds = {number: rank for rank, number in enumerate(sorted({0, *(number for number, _ in values)}))}
        for number, node in values:
            table[(number, node)] = rounds[number] * self.pair_base + self.nodes[node]
