"""The JSON logs that a trace module reads. Nothing is assumed about their fields."""

import json
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from decimal import Context, Decimal
from functools import cached_property
from pathlib import Path
from typing import Any, Final

import msgspec

from checker.errors import CannotCheck
from checker.support.terminal import one_line
from checker.support.text import read_lines, read_text, require_shallow
from checker.tla.literals import INTEGER_MAX
from checker.tla.serialized import serialize

UNNAMED: Final = "(unnamed)"
"""The kind of an event that lacks the field which names the kind."""
KIND_FIELDS: Final = ("event", "action", "name", "type", "kind", "op", "function")
"""The usual names of the field that says what happened, in order of preference."""
_NO_INTEGER: Final = " is not an integer of 32 bits"
"""The end of the string that TLC gets in the place of a number which it would truncate.

Logs often have such numbers in fields that nobody reads, such as times. If a module computes with one, TLC fails.
"""
_MAY_NEED_HOOKS: Final = re.compile(r"[0-9\\](?:(?<=\\)|[0-9]{9})")
"""Finds ten digits or a backslash. Without them, JSON has no integer beyond 32 bits, and no line break in a name."""
Columns = Mapping[str, Sequence[Any]]
"""All values of each innermost field of some records, by the field's path (see `fields_of`)."""


@dataclass(frozen=True)
class Log:
    """The records of a log file.

    Attributes:
        lines: The line of each record, from 1, or 0 for a record in a JSON document.
        document: The file's whole content if it is one JSON document, and None if it has one record on each line.
        member: The member of `document` that holds the records, or None if the document is their array.
        texts: The text of each line of the file, or nothing for a JSON document.
    """

    file: Path
    records: Sequence[Any]
    lines: Sequence[int]
    document: Any = None
    member: str | None = None
    texts: Sequence[str] = ()

    @property
    def value(self) -> Any:
        """The JSON value that the module gets from this log."""
        return list(self.records) if self.member is None else {**self.document, self.member: list(self.records)}

    @cached_property
    def as_json(self) -> bytes:
        """The content of an ASCII file with these records, in the format of the original."""
        values = self.records if self.document is None else [self.value]
        with suppress(UnicodeEncodeError):
            if (content := msgspec.json.Encoder().encode_lines(values)).isascii():
                return content
        return "".join(json.dumps(each) + "\n" for each in values).encode()

    @cached_property
    def serialized(self) -> bytes:
        """`value` for a TLC that cannot read JSON. Raises CannotCheck if the log has a null."""
        return serialize(self.value)


def read_json(file: Path, *, has_lines: bool) -> dict[int, Any]:
    """Return the JSON value of each line by its number or, if `has_lines` is false, that of the whole file under 0.

    A number that TLC cannot represent becomes a placeholder, which is a string.

    Raises:
        CannotCheck: The file cannot be read or is not JSON, or the name of a field has a line break.
    """
    return _values(file, list(read_lines(file)) if has_lines else [read_text(file)], has_lines=has_lines)


def _values(file: Path, pieces: Sequence[str], *, has_lines: bool) -> dict[int, Any]:
    values, decode = {}, msgspec.json.Decoder(float_hook=_number).decode
    for number, piece in enumerate(pieces, has_lines):
        require_shallow(piece, file, number or 1)
        try:
            if not _MAY_NEED_HOOKS.search(piece):
                try:
                    values[number] = decode(piece)
                    continue
                except msgspec.DecodeError:  # the slower parser knows NaN, and has the better messages
                    pass
            if piece.strip():
                values[number] = json.loads(
                    piece, parse_int=_number, parse_float=_number, parse_constant=_number, object_hook=_record
                )
        except CannotCheck as error:
            raise CannotCheck(f"{file}:{number or 1}: {error}") from None
        except (ValueError, ArithmeticError) as error:
            form = "one JSON value on each line" if has_lines else "one JSON document"
            raise CannotCheck(f"{file}:{number or 1}: {error}; the module expects {form}") from None
    if not has_lines and not values:
        raise CannotCheck(f"{file}: is empty, so there is nothing to check")
    return values


def _number(text: str) -> int | str:
    number = Decimal(text)
    fits = number.is_finite() and abs(number) <= INTEGER_MAX and number == int(number)
    # Equal numbers must get equal placeholders, however they were written.
    return int(number) if fits else f"{number.normalize(Context(prec=len(text)))}{_NO_INTEGER}"


def _record(fields: dict[str, Any]) -> dict[str, Any]:
    for name in fields:
        if "\n" in name or "\r" in name:  # TLC prints names as they are, so this one could imitate TLC's messages
            raise CannotCheck(f"the name of the field {name!r} has a line break; rename the field")
    return fields


def placeholder_fields(fields: Columns) -> set[str]:
    """Return the paths of the fields in which `read_json` has replaced a number that TLC cannot represent."""
    return {
        path for path, values in fields.items() if any(each.endswith(_NO_INTEGER) for each in strings_among(values))
    }


def require_no_placeholder(error: str, events: Sequence[str]) -> None:
    """Raise CannotCheck if an error of TLC may concern a number that `read_json` has replaced.

    `events` are the printed events up to the error. They are needed because a current TLC may name only the type.
    """
    placeholder = rf'"([-+.\w]+{_NO_INTEGER})"'
    quoted = re.search(rf"(?<!\|-> ){placeholder}", error)  # a whole record has all kinds of fields
    if found := quoted or ("StringValue" in error and re.search(placeholder, " ".join(reversed(events)))):
        raise CannotCheck(f"{found[1]}, so TLC cannot compute with it; log a smaller number, such as its rank")


def read_log(file: Path, *, has_lines: bool) -> Log:
    """Read a log. In a JSON object, the longest array holds the records. Raises CannotCheck if there are none."""
    if has_lines:
        values = _values(file, texts := list(read_lines(file)), has_lines=True)
        log = Log(file, list(values.values()), list(values), texts=texts)
    else:
        values = read_json(file, has_lines=False)
        members = values[0].items() if isinstance(values[0], dict) else [(None, values[0])]
        arrays = [(name, each) for name, each in members if isinstance(each, list)]
        member, records = max(arrays, key=lambda pair: len(pair[1]), default=(None, []))
        log = Log(file, records, [0] * len(records), values[0], member)
    if not log.records:
        raise CannotCheck(f"{file}: has no events, so there is nothing to check")
    return log


def fields_of(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the path and value of each innermost field. All items of an array share a path, as in `entries[].term`."""
    if value and isinstance(value, Mapping):
        for name, member in value.items():
            yield from fields_of(member, f"{path}.{name}" if path else name)
    elif value and isinstance(value, list):
        for item in value:
            yield from fields_of(item, f"{path}[]")
    else:
        yield path, value


def columns(records: Iterable[Any], path: str = "") -> Columns:
    """Return what `fields_of` yields for all these records, by path. This is several times as fast."""
    found, members, items = defaultdict[str, list[Any]](list), defaultdict[str, list[Any]](list), []
    for each in records:
        if not each or type(each) not in (dict, list):
            found[path].append(each)
        elif type(each) is dict:
            for name, member in each.items():
                members[name].append(member)
        else:
            items += each
    inner = [(f"{path}.{name}" if path else name, values) for name, values in members.items()]
    for own, values in [*inner, (f"{path}[]", items)] if items else inner:
        is_flat = {dict, list}.isdisjoint(map(type, values))
        for innermost, column in ({own: values} if is_flat else columns(values, own)).items():
            found[innermost] += column
    return dict(found)


def strings_among(values: Iterable[Any]) -> set[str]:
    """Return those of the values that are strings."""
    return {each for each in values if type(each) is str}


def kind_field(fields: Columns, strings: Collection[str]) -> str:
    """Return the path of the field that most likely names the kind of an event, or "" if there is none.

    Its values must occur among the module's string literals, `strings`. Fields with a usual name are preferred.
    """
    known = ((path, strings_among(each).intersection(strings)) for path, each in fields.items() if "[]" not in path)
    values = {path: names for path, names in known if names}

    def rank(path: str) -> tuple[int, int, int]:
        name = path.rpartition(".")[2]
        return KIND_FIELDS.index(name) if name in KIND_FIELDS else len(KIND_FIELDS), path.count("."), -len(values[path])

    return min(values, key=rank, default="")


def kind_of(record: Any, field: str) -> str:
    """Return the kind of an event, given the result of `kind_field`."""
    return one_line(str(dict(fields_of(record)).get(field, UNNAMED)))
