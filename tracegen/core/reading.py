"""Reads a TOML table key by key and collects all errors, so that a user can correct a file in one go.

Each error names the key, the value seen and what would be valid. A getter that finds an error records it and returns a
usable default, so that reading continues; the caller raises at the end if there were any.
"""

import difflib
import re
from collections.abc import Mapping, Sequence


class TableReader:
    """One table of a file. `where` is its dotted name, "" for the file itself. All tables share the list `errors`."""

    def __init__(self, table: Mapping[str, object], where: str, errors: list[str]) -> None:
        self._table = table
        self._where = where
        self._errors = errors
        self._known: list[str] = []

    def error(self, key: str, wrong: str, right: str) -> None:
        self._errors.append(f"{self.name(key)} {wrong}; {right}")

    @property
    def keys(self) -> tuple[str, ...]:
        return tuple(self._table)

    def name(self, key: str) -> str:
        return f"{self._where}.{key}" if self._where else key

    def has(self, key: str) -> bool:
        return key in self._table

    def number(self, key: str, default: float, low: float, high: float) -> float:
        value = self._take(key, default)
        if isinstance(value, bool) or not isinstance(value, int | float) or not low <= value <= high:
            self.error(key, f"is {value!r}", f"use a number from {low:g} to {high:g}")
            return default
        return float(value)

    def integer(self, key: str, default: int, low: int, high: int) -> int:
        value = self._take(key, default)
        if isinstance(value, bool) or not isinstance(value, int) or not low <= value <= high:
            self.error(key, f"is {value!r}", f"use a whole number from {low} to {high}")
            return default
        return value

    def flag(self, key: str, default: bool) -> bool:
        value = self._take(key, default)
        if not isinstance(value, bool):
            self.error(key, f"is {value!r}", "use true or false")
        return value is True

    def text(self, key: str, default: str | None = None) -> str:
        """A non-empty string; required if there is no default."""
        value = self._take(key, default)
        if value is None:
            self._errors.append(f"{self.name(key)} is missing; give a string")
            return ""
        if not isinstance(value, str) or not value.strip():
            self.error(key, f"is {value!r}", "use a non-empty string")
            return default or ""
        return value

    def choice(self, key: str, default: str | None, allowed: Sequence[str]) -> str:
        """One of the allowed words; required if there is no default."""
        value = self._take(key, default)
        if isinstance(value, str) and value in allowed:
            return value
        wrong = "is missing" if value is None else f"is {value!r}"
        self.error(key, wrong, f"use one of {', '.join(allowed)}")
        return default or allowed[0]

    def choices(self, key: str, allowed: Sequence[str], most: int) -> list[str]:
        """A list of allowed words; empty if the key is missing."""
        value = self._take(key, [])
        if isinstance(value, list) and len(value) <= most and all(word in allowed for word in value):
            return value
        self.error(key, f"is {value!r}", f"use a list of at most {most} of {', '.join(allowed)}")
        return []

    def matching(self, key: str, pattern: re.Pattern[str], means: str) -> str:
        """A string that matches the whole pattern; required. `means` describes the pattern to users."""
        value = self.text(key)
        if value and not pattern.fullmatch(value):
            self.error(key, f"is {value!r}", f"use {means}")
        return value

    def knob(self, key: str) -> str | int | float | bool:
        """A value that is passed on to the server: a string, a number or a boolean."""
        value = self._take(key, None)
        if isinstance(value, str | int | float):
            return value
        self.error(key, f"is {value!r}", "use a string, a number, or true or false")
        return ""

    def pair(self, key: str, default: tuple[int, int], low: int, high: int) -> tuple[int, int]:
        """Two integers, the first not above the second."""
        value = self._take(key, list(default))
        if isinstance(value, list) and len(value) == 2 and all(type(number) is int for number in value):
            first, last = value
            if low <= first <= last <= high:
                return first, last
        self.error(key, f"is {value!r}", f"use two whole numbers from {low} to {high}, as [0, 99]")
        return default

    def weights(self, key: str, allowed: Sequence[str], default: Mapping[str, float]) -> dict[str, float]:
        """A table of positive weights, with names from `allowed`; missing names weigh nothing."""
        inner = self.table(key)
        if not self.has(key):
            return dict(default)
        found = {name: inner.number(name, 0.0, 0.0, 1e6) for name in allowed if inner.has(name)}
        inner.finish(allowed)
        if not any(found.values()):
            self.error(key, "has no weight above 0", f"give weights to some of {', '.join(allowed)}")
            return dict(default)
        return found

    def table(self, key: str) -> "TableReader":
        """The inner table of this name; an empty one if it is missing."""
        value = self._take(key, {})
        if not isinstance(value, dict):
            self.error(key, f"is {value!r}", f"use a table: [{self.name(key)}]")
            value = {}
        return TableReader(value, self.name(key), self._errors)

    def tables(self, key: str) -> list["TableReader"]:
        """The array of tables of this name; empty if it is missing."""
        value = self._take(key, [])
        if not isinstance(value, list) or not all(isinstance(entry, dict) for entry in value):
            self.error(key, f"is {value!r}", f"use tables: [[{self.name(key)}]]")
            return []
        return [TableReader(entry, f"{self.name(key)}[{at}]", self._errors) for at, entry in enumerate(value)]

    def finish(self, also_known: Sequence[str] = ()) -> None:
        """Record an error for each unknown key, and suggest the closest known one."""
        known = [*self._known, *also_known]
        for key in self._table:
            if key not in known:
                near = difflib.get_close_matches(key, known, n=1)
                right = f"did you mean {near[0]}?" if near else f"known are {', '.join(sorted(set(known)))}"
                self.error(key, "is not a key here", right)

    def _take(self, key: str, default: object) -> object:
        self._known.append(key)
        return self._table.get(key, default)
