"""A position in a parsed YAML file, and the errors that were found in that file."""

import difflib
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Final

from impl.base.errors import ConfigError

HIDDEN: Final = "(hidden)"
"""The placeholder that error messages show instead of a secret value."""


class Errors:
    """A collector of the errors in one configuration file, so that the operator gets all of them at once.

    If `hides_values` is true, no value is quoted. Use that for a file of secrets, in which any value may be a misplaced
    secret.
    """

    def __init__(self, file_name: str, *, hides_values: bool = False) -> None:
        self._file_name = file_name
        self._hides_values = hides_values
        self._lines: list[str] = []

    def add(self, key: str, value: object, remedy: str) -> None:
        """Record an error in the form "FILE: KEY is VALUE: REMEDY".

        A remedy that starts with "but" continues the sentence without a colon, as in `factor is 4 but ...`.
        """
        if self._hides_values and value not in ("missing", "empty", "an unknown key"):
            value = HIDDEN
        separator = " " if remedy.startswith("but ") else ": "
        self._lines.append(f"{self._file_name}: {key} is {str(value)[:200]}{separator}{remedy}")

    def gather(self, check: Callable[[], object]) -> None:
        """Call `check`, and record any ConfigError from it instead of letting the error propagate."""
        try:
            check()
        except ConfigError as error:
            self._lines.append(str(error))

    def raise_any(self) -> None:
        """Raise ConfigError with one line for each error, if there are any."""
        if self._lines:
            raise ConfigError("\n".join(self._lines))


class Source:
    """A position in a parsed configuration file, through which values are read and errors are recorded.

    Every key that is looked up counts as known, and `reject_unknown` reports all others.

    Attributes:
        key: The dotted key of this position.
        value: The file's value at that key, or None if it has none.
        directory: The directory at which relative paths start.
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
        """Return the position of a dotted key below this one, or below the root if the key starts with a slash."""
        source = self._root if key.startswith("/") else self
        for name in key.removeprefix("/").split("."):
            source = source.child(name)
        return source

    def child(self, name: str) -> "Source":
        """Return the position of a key directly within this mapping, and mark that key as known."""
        if name not in self._children:
            self._children[name] = self._below(self.mapping().get(name), f"{self.key}.{name}".lstrip("."))
        return self._children[name]

    def mapping(self) -> Mapping[str, object]:
        """Return the value as a mapping, which is empty if the value is absent.

        A value of another type is recorded as an error, and is then treated as empty.
        """
        if isinstance(self.value, Mapping):
            return {str(name): value for name, value in self.value.items()}
        if self.value is not None:
            self.reject(repr(self.value), "use a mapping of keys to values")
            self.value = {}
        return {}

    def items(self, *, indexed: bool) -> "list[Source]":
        """Return the positions of this list's items. Their keys end in `[index]` only if `indexed` is true."""
        assert isinstance(self.value, list)
        self._items = [
            self._below(item, f"{self.key}[{index}]" if indexed else self.key) for index, item in enumerate(self.value)
        ]
        return self._items

    def has(self, key: str) -> bool:
        """Return whether the file has a non-null value at a dotted key below this position."""
        return self.at(key).value is not None

    def reject(self, value: object, remedy: str) -> None:
        """Record an error at this position, with the value to show and a remedy. Nothing is raised."""
        self._errors.add(self.key, value, remedy)

    def error(self, key: str, value: object, remedy: str) -> None:
        """Record an error at a key below this position, with the value to show and a remedy. Nothing is raised."""
        self._errors.add(f"{self.key}.{key}".lstrip("."), value, remedy)

    def reject_unknown(self) -> None:
        """Record an error for every key, here and below, that was never looked up."""
        for name in self.mapping() if self._children else ():
            if name not in self._children:
                self.error(name, "an unknown key", suggest(name, self._children))
        for below in (*self._children.values(), *self._items):
            below.reject_unknown()

    def _below(self, value: object, key: str) -> "Source":
        return Source(value, self._errors, self.directory, key, self._root)


def suggest(name: str, known: Iterable[str]) -> str:
    """Return the advice for an unknown name: "did you mean" with any close match, followed by all known names."""
    names = list(known)
    guess = "".join(f"did you mean {similar}? " for similar in difflib.get_close_matches(name, names, n=1))
    return f"{guess}known here: {', '.join(names)}"
