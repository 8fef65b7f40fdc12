"""A position in a parsed YAML file, and the errors that were found in that file."""

import difflib
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Final

from impl.base.errors import ConfigError

HIDDEN: Final = "(hidden)"
"""Stands for a secret in an error message."""


class Errors:
    """Collects the errors of one file, so that the operator gets all of them at once.

    `hides_values` is for a file of secrets, where any value may be a misplaced one.
    """

    def __init__(self, file_name: str, *, hides_values: bool = False) -> None:
        self._file_name = file_name
        self._hides_values = hides_values
        self._lines: list[str] = []

    def add(self, key: str, value: object, remedy: str) -> None:
        """Add an error. A remedy that starts with "but" continues the sentence: `factor is 4 but ...`."""
        if self._hides_values and value not in ("missing", "empty", "an unknown key"):
            value = HIDDEN
        separator = " " if remedy.startswith("but ") else ": "
        self._lines.append(f"{self._file_name}: {key} is {str(value)[:200]}{separator}{remedy}")

    def gather(self, check: Callable[[], object]) -> None:
        """Add the errors of another check, which raises ConfigError."""
        try:
            check()
        except ConfigError as error:
            self._lines.append(str(error))

    def raise_any(self) -> None:
        """Raise ConfigError with one line for each error, if there are any."""
        if self._lines:
            raise ConfigError("\n".join(self._lines))


class Source:
    """The `value` that a file has at `key`; None if it has none. Relative paths start at `directory`.

    Every key that is looked up counts as known, and `reject_unknown` reports the others.
    """

    def __init__(
        self, value: object, errors: Errors, directory: Path = Path(), key: str = "", root: "Source | None" = None
    ) -> None:
        self.value = value
        self.directory = directory
        self.key = key
        self._errors = errors
        self._root = root or self
        self._children: dict[str, Source] = {}
        self._items: list[Source] = []

    def at(self, key: str) -> "Source":
        """The position of a dotted key below this one, or below the root if the key starts with a slash."""
        source = self._root if key.startswith("/") else self
        for name in key.removeprefix("/").split("."):
            source = source.child(name)
        return source

    def child(self, name: str) -> "Source":
        """The position of one key of this mapping."""
        if name not in self._children:
            self._children[name] = self._below(self.mapping().get(name), f"{self.key}.{name}".lstrip("."))
        return self._children[name]

    def mapping(self) -> Mapping[str, object]:
        """The value as a mapping. Anything else is an error, and then counts as an empty mapping."""
        if isinstance(self.value, Mapping):
            return {str(name): value for name, value in self.value.items()}
        if self.value is not None:
            self.reject(repr(self.value), "use a mapping of keys to values")
            self.value = {}
        return {}

    def items(self, *, indexed: bool) -> "list[Source]":
        """The positions of the items of this list. Unless they are `indexed`, their errors name the list."""
        assert isinstance(self.value, list)
        self._items = [
            self._below(item, f"{self.key}[{index}]" if indexed else self.key) for index, item in enumerate(self.value)
        ]
        return self._items

    def has(self, key: str) -> bool:
        """Does the file have a value for this key?"""
        return self.at(key).value is not None

    def reject(self, value: object, remedy: str) -> None:
        """Report an error at this position."""
        self._errors.add(self.key, value, remedy)

    def error(self, key: str, value: object, remedy: str) -> None:
        """Report an error at a key below this position."""
        self._errors.add(f"{self.key}.{key}".lstrip("."), value, remedy)

    def reject_unknown(self) -> None:
        """Report every key, here and below, that was never looked up."""
        for name in self.mapping() if self._children else ():
            if name not in self._children:
                self.error(name, "an unknown key", suggest(name, self._children))
        for below in (*self._children.values(), *self._items):
            below.reject_unknown()

    def _below(self, value: object, key: str) -> "Source":
        return Source(value, self._errors, self.directory, key, self._root)


def suggest(name: str, known: Iterable[str]) -> str:
    """The remedy for an unknown name: the most similar known one, and then all of them."""
    names = list(known)
    guess = "".join(f"did you mean {similar}? " for similar in difflib.get_close_matches(name, names, n=1))
    return f"{guess}known here: {', '.join(names)}"
