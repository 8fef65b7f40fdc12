"""A position in a parsed YAML file, and the errors that were found in that file.

A slip such as a forgotten dash, space or comma can move a secret to any position, even into a key. So an error never
quotes what does not fit its position, and names only its type (`kind_of`). An unknown key is quoted only if it
resembles a known one.
"""

import difflib
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

from impl.base.errors import ConfigError

HIDDEN: Final = "(hidden)"
"""The placeholder that error messages show instead of a secret value."""
_WORD: Final = re.compile(r"[\w-]{1,40}", re.ASCII)
_SIMILARITY_MIN: Final = 0.75
_CONCEALED_CHARS_MIN: Final = 8
_KINDS: Final = {
    dict: "a mapping",
    list: "a list",
    str: "a text",
    bool: "a boolean",
    int: "a number",
    float: "a number",
}
_NO_VALUES: Final = ("missing", "empty", "an unknown key", *_KINDS.values())


class Errors:
    """A collector of the errors in one configuration file, so that the operator gets all of them at once.

    If `hides_values` is true, no value is quoted. Use that for a file of secrets, in which any value may be a misplaced
    secret.
    """

    def __init__(self, file_name: str, *, hides_values: bool = False) -> None:
        self._file_name = file_name
        self._hides_values = hides_values
        self._lines: list[str] = []
        self._variables: dict[str, str] = {}

    def conceal(self, value: str, variable: str) -> None:
        """Show `${variable}` wherever an error would quote this value from the environment, unless it is very short."""
        if len(value) >= _CONCEALED_CHARS_MIN:
            self._variables[value] = f"${{{variable}}}"

    def add(self, key: str, value: object, remedy: str) -> None:
        """Record an error in the form "FILE: KEY is VALUE: REMEDY".

        A remedy that starts with "but" continues the sentence without a colon, as in `factor is 4 but ...`.
        """
        shown = self._concealed(str(value))
        may_be_login = "@" in shown or "?" in shown  # a URL's password or token, however malformed the URL is
        if may_be_login or (self._hides_values and shown not in _NO_VALUES):
            shown = HIDDEN
        separator = " " if remedy.startswith("but ") else ": "
        self._lines.append(f"{self._file_name}: {key} is {shown[:200]}{separator}{remedy}")

    def gather(self, check: Callable[[], object]) -> None:
        """Call `check`, and record any ConfigError from it instead of letting the error propagate."""
        try:
            check()
        except ConfigError as error:
            self._lines.append(str(error))

    def raise_any(self) -> None:
        """Raise ConfigError with one line for each error, if there are any."""
        if self._lines:
            raise ConfigError(self._concealed("\n".join(self._lines)))

    def _concealed(self, text: str) -> str:
        for value in sorted(self._variables, key=len, reverse=True):
            text = text.replace(value, self._variables[value])
        return text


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
            self.reject(kind_of(self.value), "use a mapping of keys to values")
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
        positions = list(self._walk())
        declared = {name for position in positions for name in position._children}
        for position in positions:
            for number, name in enumerate(position.mapping() if position._children else (), 1):
                if name not in position._children:
                    is_misspelt = difflib.get_close_matches(name, declared, 1, _SIMILARITY_MIN)
                    place = name if is_misspelt and _WORD.fullmatch(name) else f"(key {number})"
                    position.error(place, "an unknown key", suggest(name, position._children))

    def declared_part(self, key: str) -> str:
        """Return the longest start of a dotted key that has been looked up. The rest may be a misplaced secret."""
        starts = (
            each.key for each in self._walk() if each.key and f"{key}.".startswith((f"{each.key}.", f"{each.key}["))
        )
        return max(starts, key=len, default="an unknown section")

    def _walk(self) -> "Iterator[Source]":
        yield self
        for below in (*self._children.values(), *self._items):
            yield from below._walk()

    def _below(self, value: object, key: str) -> "Source":
        return Source(value, self._errors, self.directory, key, self._root)


def kind_of(value: object) -> str:
    """Return the type of a parsed value in words, such as "a list", for an error that must not quote the value."""
    return "empty" if value is None or value == "" else _KINDS.get(type(value), "a value of another type")


def suggest(name: str, known: Iterable[str]) -> str:
    """Return the advice for an unknown name: "did you mean" with any close match, followed by all known names."""
    names = list(known)
    guess = "".join(f"did you mean {similar}? " for similar in difflib.get_close_matches(name, names, n=1))
    return f"{guess}known here: {', '.join(names)}"
