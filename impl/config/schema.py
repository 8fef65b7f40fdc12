'''How settings are declared, and the one reader of such declarations.

A setting is a field of a `Section`. Its type, range, default and description stand together:

    fanout: Annotated[int, Range(2, 64)] = 8
    """How many runs of one level are merged into one of the next."""

A field without a default is required. Rules that involve several settings are code, in `Section.validated`.
The reference page and the JSON schema are generated from the same declarations (ci/reference/configuration.py).

The reader is our own so that an operator gets all mistakes at once, each with a remedy. msgspec stops at the first
mistake, and pydantic skips a model's cross-field checks once a field has failed.
'''

import functools
import math
import re
import types
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Final, Literal, Self, TypeVar, Union, get_args, get_origin

import msgspec

from impl.base.text_limits import split_url
from impl.config.secret_values import names_a_secret, without_logins
from impl.config.source import HIDDEN, Source, kind_of

KIB: Final = 1024
MIB: Final = 1024 * KIB
GIB: Final = 1024 * MIB
_MALFORMED: Final = "not valid"


class Section(msgspec.Struct, frozen=True):
    """The base class of a mapping in the configuration file, with one field per setting. Its repr omits secrets."""

    def validated(self, source: Source) -> Self:
        """Check the rules that involve several settings, and return the section with its `Derived` defaults set.

        An override must record errors in `source` instead of raising them. The method is called even if a setting was
        invalid, and that setting then has its default or a placeholder.
        """
        return self

    def __repr__(self) -> str:
        shown = (setting.name for setting in settings_in(type(self)) if not setting.is_secret)
        return f"{type(self).__name__}({', '.join(f'{name}={getattr(self, name)!r}' for name in shown)})"


class Address(msgspec.Struct, frozen=True):
    """A host and TCP port on which to listen, or to which to connect."""

    host: str = ""
    port: int = 0

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @classmethod
    def parse(cls, text: str) -> "Address | None":
        """Parse "host:port", where an IPv6 host may be in brackets. Return None if the text is malformed."""
        host, _, port = text.rpartition(":")
        is_port = port.isascii() and port.isdigit() and 0 < int(port) < 65536
        return cls(host.strip("[]"), int(port)) if host and is_port else None


@dataclass(frozen=True)
class Range:
    """An annotation with the inclusive bounds of a numeric setting. If `above` is true, `low` itself is excluded."""

    low: float
    high: float = math.inf
    above: bool = False

    def __contains__(self, number: float) -> bool:
        return self.low <= number <= self.high and number < 2**64 and not (self.above and number == self.low)

    def __str__(self) -> str:
        if self.high < math.inf:
            return f"from {self.low} to {self.high}"
        return f"above {self.low}" if self.above else f"of {self.low} or more"


@dataclass(frozen=True)
class Match:
    """An annotation with the pattern or predicate that a text setting must satisfy, and the advice if it does not."""

    rule: str | Callable[[str], object]
    remedy: str

    def __contains__(self, text: str) -> bool:
        return bool(re.fullmatch(self.rule, text, re.DOTALL) if isinstance(self.rule, str) else self.rule(text))


@dataclass(frozen=True)
class Key:
    """An annotation that gives a setting a key other than its field's name, or an alternative key (`alias`).

    A key may contain dots. It is relative to its section, or to the root of the file if it starts with a slash.
    """

    name: str = ""
    alias: str = ""


@dataclass(frozen=True)
class Derived:
    """An annotation for a setting whose default depends on other settings. The manual shows `description`."""

    description: str


@dataclass(frozen=True)
class Agreed:
    """An annotation for a setting that must be equal on all nodes for safety (agreed.py).

    `canonical` converts a value into the form that nodes compare.
    """

    canonical: Callable[[Any], object] = lambda value: value


@dataclass(frozen=True)
class Confidential:
    """An annotation that keeps a URL out of errors and logs, because the URL may contain a password or a token.

    secret_values.py recognises all other secrets by their names.
    """


Seconds = Annotated[float, Range(0, above=True)]
Positive = Annotated[int, Range(1, 2**50)]
FITS_A_HEADER: Final = Match("[ -~]*", "use printable ASCII characters, without a line break at the end")
"""The rule for a secret that is sent in an HTTP header. HTTP libraries quote a header that they refuse."""

_Marker = TypeVar("_Marker")
_Section = TypeVar("_Section", bound=Section)


@dataclass(frozen=True)
class Setting:
    """The declaration of one setting, as extracted from a field of a `Section`.

    Attributes:
        kind: The type of the value, or of each item in a container.
        container: `tuple` for a list, `Mapping` for a mapping, or None for a single value.
        markers: The field's annotations, such as `Range` and `Agreed`.
    """

    name: str
    kind: Any
    container: object
    default: object
    markers: tuple[object, ...]

    def marker(self, kind: type[_Marker]) -> _Marker | None:
        """Return the setting's annotation of the given class, or None if it has none."""
        return next((marker for marker in self.markers if isinstance(marker, kind)), None)

    @property
    def keys(self) -> list[str]:
        """The key in the file, followed by its alias if it has one."""
        key = self.marker(Key) or Key()
        return [name for name in (key.name or self.name, key.alias) if name]

    @property
    def choices(self) -> tuple[str, ...]:
        """The allowed values if the setting's type is a Literal, and otherwise an empty tuple."""
        return get_args(self.kind) if get_origin(self.kind) is Literal else ()

    @property
    def is_section(self) -> bool:
        """Whether the value, or each of its items, is a nested section."""
        return isinstance(self.kind, type) and issubclass(self.kind, Section)

    @property
    def is_required(self) -> bool:
        """Whether the setting has no default, so that the configuration file must give a value."""
        return self.default is msgspec.NODEFAULT and self.marker(Derived) is None

    @property
    def is_secret(self) -> bool:
        """Whether the setting's value must be kept out of error messages and logs."""
        return names_a_secret(self.name) or self.marker(Confidential) is not None

    @property
    def expected(self) -> str:
        """A description of the valid values, such as "a whole number from 1 to 16"."""
        if self.kind in (int, float):
            return f"a {'whole ' if self.kind is int else ''}number {self.marker(Range)}"
        words = {bool: "true or false", str: "a text", Path: "a path", Address: "host:port"}
        return " or ".join(self.choices) or words[self.kind]


@functools.cache
def settings_in(section: type[Section]) -> tuple[Setting, ...]:
    """Return the declarations of a section's settings, in the order of its fields."""
    return tuple(map(_declaration, msgspec.structs.fields(section)))


def full_key(parent: str, key: str) -> str:
    """Return the dotted key of a setting in the section `parent`. A key with a leading slash ignores the parent."""
    return key[1:] if key.startswith("/") else f"{parent}.{key}".lstrip(".")


def read(section: type[_Section], source: Source) -> _Section:
    """Build and validate a section, with all its subsections, from parsed YAML.

    Errors, including unknown keys, are recorded in `source` and not raised. The result is valid only if there are none.
    """
    settings = _read_section(section, source)
    source.reject_unknown()
    return settings


def _declaration(field: msgspec.structs.FieldInfo) -> Setting:
    kind, container = field.type, None
    markers: list[object] = []
    while (origin := get_origin(kind)) in (Annotated, Union, types.UnionType, tuple, Mapping):
        arguments = get_args(kind)
        if origin is Annotated:
            markers += arguments[1:]
        elif origin in (tuple, Mapping):
            container = origin
        kind = arguments[1] if origin is Mapping else arguments[0]
    default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    return Setting(field.name, kind, container, default, tuple(markers))


def _read_section(section: type[_Section], source: Source) -> _Section:
    values = {setting.name: _read_setting(setting, _locate(setting, source)) for setting in settings_in(section)}
    return section.validated(section(**values), source)


def _locate(setting: Setting, section: Source) -> Source:
    """Return the position of a setting's key or alias, whichever is used. Conflicting values are an error."""
    source, *aliases = map(section.at, setting.keys)
    for alias in aliases:
        if source.value is None and alias.value is not None:
            return alias
        if alias.value not in (None, source.value):
            alias.reject("set", f"but {source.key} has another value; give only one of them")
    return source


def _read_setting(setting: Setting, source: Source) -> object:
    if setting.container is Mapping:
        return {name: _read_value(setting, source.child(name)) for name in source.mapping()}
    if setting.container is tuple:
        value: object = _read_list(setting, source)
    elif source.value is None or (source.value == "" and setting.kind in (str, Path, Address)):
        if setting.is_required:
            wanted = "this section" if setting.is_section else setting.expected
            source.reject("missing" if source.value is None else "empty", f"give {wanted}")
        value = _read_value(setting, source) if setting.is_section and setting.default is not None else None
    else:
        value = _read_value(setting, source)
    if value is not None:
        return value
    if setting.default is not msgspec.NODEFAULT:
        return setting.default
    return () if setting.container else setting.kind()


def _read_list(setting: Setting, source: Source) -> tuple[object, ...] | None:
    if source.value in (None, []) and setting.is_required:
        source.reject("missing" if source.value is None else "empty", "give a list with at least one entry")
    elif isinstance(source.value, list):
        values = (_read_value(setting, item) for item in source.items(indexed=setting.is_section))
        return tuple(value for value in values if value is not None)
    elif source.value is not None:
        source.reject(kind_of(source.value), "use a list")
    return None


def _read_value(setting: Setting, source: Source) -> object:
    """Return the section or scalar at a position. For a wrong type or range, record an error and return None."""
    kind, value, bounds = setting.kind, source.value, setting.marker(Range)
    if setting.is_section:
        return _read_section(kind, source)
    if value in setting.choices or (kind is bool and isinstance(value, bool)):
        return value
    if bounds and isinstance(value, int | float) and type(value) in (int, kind) and value in bounds:
        return kind(value)
    if kind in (str, Path, Address) and type(value) in (str, int) and value != "":
        return _read_text(setting, source, str(value))
    example = f", such as {setting.default:.16g}" if bounds and isinstance(setting.default, int | float) else ""
    is_out_of_range = bounds and type(value) in (int, float)
    shown = value if is_out_of_range else _MALFORMED if setting.choices and isinstance(value, str) else kind_of(value)
    source.reject(shown, f"use {setting.expected}{example}")
    return None


def _read_text(setting: Setting, source: Source, text: str) -> str | Path | Address | None:
    """Return the value that a text stands for, or record an error and return None.

    An invalid text is dropped, so that no later error can quote it. An invalid secret is kept, as none is ever quoted.
    """
    match = setting.marker(Match)
    if setting.is_secret:
        if match and text not in match:
            source.reject(HIDDEN, match.remedy)
        elif setting.marker(Confidential) and not _can_split(text):
            source.reject(HIDDEN, "this is not a URL; percent-encode any /, ?, # or [ in its password")
        return text
    if without_logins(text) != text:
        source.reject("a URL with a user or password in it", "use the settings for credentials")
    elif setting.kind is Path and ("\n" in text or "-----BEGIN" in text):
        source.reject("the content of a file", "give the file's path")
    elif setting.kind is Path:
        return _read_path(source, text)
    elif setting.kind is Address:
        if address := Address.parse(text):
            return address
        source.reject(_MALFORMED, "use host:port, such as 127.0.0.1:8080")
    elif match and text not in match:
        source.reject(_MALFORMED, match.remedy)
    else:
        return text
    return None


def _can_split(url: str) -> bool:
    """Return whether a URL can be parsed. Otherwise, a library would quote a part of its password as a bad port."""
    try:
        return split_url(url).port != 0
    except ValueError:
        return False


def _read_path(source: Source, text: str) -> Path:
    """Resolve a path relative to the configuration file's directory.

    An error is recorded if the path has content only relative to the working directory. That was probably meant, and
    the node could otherwise start on an empty disk.
    """
    path, other = source.directory / text, Path(text)
    if path != other and not _has_content(path) and _has_content(other):
        source.reject(
            text,
            f"this is {path}, relative to this file, and nothing is there; there is something at "
            f"{other.absolute()}, relative to the working directory: write the absolute path that you mean",
        )
    return path


def _has_content(path: Path) -> bool:
    try:
        return any(path.iterdir()) if path.is_dir() else path.exists()
    except OSError:
        return False
