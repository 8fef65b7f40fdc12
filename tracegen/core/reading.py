"""Reads a TOML table key by key and collects all errors, so that a user can correct a file in one go.

Each error names the key, the value seen and what would be valid. A getter that finds an error records it and returns a
usable default, so that reading continues; the caller raises at the end if there were any.
"""

import difflib
import re
from collections.abc import Mapping, Sequence


class TableReader:
    """A validating reader for one table of a TOML file, which collects errors instead of raising them.

    A getter returns its default if the key is missing. For an invalid value it records an error and returns a usable
    substitute, so that reading can continue. Call `finish` after the last getter to detect unknown keys.

    Args:
        where: The table's dotted name for messages, or "" for the top level of the file.
        errors: The list to which messages are appended. Readers of inner tables share it; the caller checks it at the
            end.
    """

    def __init__(self, table: Mapping[str, object], where: str, errors: list[str]) -> None:
        self._table = table
        self._where = where
        self._errors = errors
        self._known: list[str] = []

    def error(self, key: str, wrong: str, right: str) -> None:
        """Record an error about a key. `wrong` states the problem ("is 0"), and `right` the remedy ("use 1 to 9")."""
        self._errors.append(f"{self.name(key)} {wrong}; {right}")

    @property
    def keys(self) -> tuple[str, ...]:
        return tuple(self._table)

    def name(self, key: str) -> str:
        """Return the key's full dotted name, such as "clients.count"."""
        return f"{self._where}.{key}" if self._where else key

    def has(self, key: str) -> bool:
        return key in self._table

    def number(self, key: str, default: float, low: float, high: float) -> float:
        """Return the key's value or the default. Record an error unless it is a number from `low` to `high`."""
        value = self._take(key, default)
        if isinstance(value, bool) or not isinstance(value, int | float) or not low <= value <= high:
            self.error(key, f"is {value!r}", f"use a number from {low:g} to {high:g}")
            return default
        return float(value)

    def integer(self, key: str, default: int, low: int, high: int) -> int:
        """Return the key's value or the default. Record an error unless it is an integer from `low` to `high`."""
        value = self._take(key, default)
        if isinstance(value, bool) or not isinstance(value, int) or not low <= value <= high:
            self.error(key, f"is {value!r}", f"use a whole number from {low} to {high}")
            return default
        return value

    def flag(self, key: str, default: bool) -> bool:
        """Return the key's value or the default. Record an error unless it is a boolean."""
        value = self._take(key, default)
        if not isinstance(value, bool):
            self.error(key, f"is {value!r}", "use true or false")
        return value is True

    def text(self, key: str, default: str | None = None) -> str:
        """Return the key's value or the default. Record an error unless it is a non-blank string.

        The key is required if `default` is None.
        """
        value = self._take(key, default)
        if value is None:
            self._errors.append(f"{self.name(key)} is missing; give a string")
            return ""
        if not isinstance(value, str) or not value.strip():
            self.error(key, f"is {value!r}", "use a non-empty string")
            return default or ""
        return value

    def is_text(self, key: str) -> bool:
        """Return whether the key is present and its value is a string."""
        return isinstance(self._table.get(key), str)

    def choice(self, key: str, default: str | None, allowed: Sequence[str]) -> str:
        """Return the key's value or the default. Record an error unless it is one of the `allowed` words.

        The key is required if `default` is None.
        """
        value = self._take(key, default)
        if isinstance(value, str) and value in allowed:
            return value
        wrong = "is missing" if value is None else f"is {value!r}"
        self.error(key, wrong, f"use one of {', '.join(allowed)}")
        return default or allowed[0]

    def choices(self, key: str, allowed: Sequence[str], most: int) -> list[str]:
        """Return the key's list of at most `most` words from `allowed`, or [] if the key is missing.

        For any other value, record an error and return [].
        """
        value = self._take(key, [])
        if isinstance(value, list) and len(value) <= most and all(word in allowed for word in value):
            return value
        self.error(key, f"is {value!r}", f"use a list of at most {most} of {', '.join(allowed)}")
        return []

    def matching(self, key: str, pattern: re.Pattern[str], means: str) -> str:
        """Return a required string, and record an error unless all of it matches the pattern.

        `means` describes the pattern in the error message.
        """
        value = self.text(key)
        if value and not pattern.fullmatch(value):
            self.error(key, f"is {value!r}", f"use {means}")
        return value

    def knob(self, key: str) -> str | int | float | bool:
        """Return a required string, number or boolean, to be passed on to the server as a setting.

        For any other value, record an error and return "".
        """
        value = self._take(key, None)
        if isinstance(value, str | int | float):
            return value
        self.error(key, f"is {value!r}", "use a string, a number, or true or false")
        return ""

    def pair(self, key: str, default: tuple[int, int], low: int, high: int) -> tuple[int, int]:
        """Return the key's two integers `[first, last]`, or the default if the key is missing.

        Unless `low <= first <= last <= high`, record an error and return the default.
        """
        value = self._take(key, list(default))
        if isinstance(value, list) and len(value) == 2 and all(type(number) is int for number in value):
            first, last = value
            if low <= first <= last <= high:
                return first, last
        self.error(key, f"is {value!r}", f"use two whole numbers from {low} to {high}, as [0, 99]")
        return default

    def weights(self, key: str, allowed: Sequence[str], default: Mapping[str, float]) -> dict[str, float]:
        """Return the key's table of non-negative weights by name, or the default if the key is missing.

        Record an error if a name is not in `allowed`, or if no weight is positive. Names that the table omits have no
        weight, and are not in the result.
        """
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
        """Return a reader for the inner table at this key. A missing table is read as empty."""
        value = self._take(key, {})
        if not isinstance(value, dict):
            self.error(key, f"is {value!r}", f"use a table: [{self.name(key)}]")
            value = {}
        return TableReader(value, self.name(key), self._errors)

    def tables(self, key: str) -> list["TableReader"]:
        """Return a reader for each entry of the array of tables `[[key]]`, or [] if the key is missing."""
        value = self._take(key, [])
        if not isinstance(value, list) or not all(isinstance(entry, dict) for entry in value):
            self.error(key, f"is {value!r}", f"use tables: [[{self.name(key)}]]")
            return []
        return [TableReader(entry, f"{self.name(key)}[{at}]", self._errors) for at, entry in enumerate(value)]

    def finish(self, also_known: Sequence[str] = ()) -> None:
        """Record an error for each key that was not read and is not in `also_known`, suggesting the closest name."""
        known = [*self._known, *also_known]
        for key in self._table:
            if key not in known:
                near = difflib.get_close_matches(key, known, n=1)
                right = f"did you mean {near[0]}?" if near else f"known are {', '.join(sorted(set(known)))}"
                self.error(key, "is not a key here", right)

    def _take(self, key: str, default: object) -> object:
        self._known.append(key)
        return self._table.get(key, default)
