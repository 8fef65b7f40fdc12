"""Turns the text of one line into records, in each format of [log]. Nothing here reads a file or drops a line."""

import re
from collections.abc import Callable, Collection
from contextlib import suppress
from datetime import datetime, timedelta
from itertools import product
from typing import Any, Final, Protocol

import msgspec

from checker.trace.log_section import Log

Record = dict[str, Any]

_decode: Final = msgspec.json.Decoder(Record).decode
_NUMBER: Final = re.compile(r"(?:0|-?[1-9][0-9]{0,19}|-0(?=\.))(\.[0-9]+)?")
_BOOLEANS: Final = {"true": True, "false": False}
_KEY: Final = r'[^\s="]++'
_PAIR: Final = re.compile(rf'\s*+({_KEY})=(?:"((?:[^"\\]|\\.)*+)"|([^\s"]*+))(?:\s++|$)')
_ESCAPE: Final = re.compile(r"(?:\\x[0-9a-fA-F]{2})++|\\(?:u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|.)")
_ESCAPED: Final = dict(zip('abfnrtv"\\/', '\a\b\f\n\r\t\v"\\/', strict=True))


class Format(Protocol):
    """A way of writing a record on a line."""

    parse: Callable[[str], Record]
    """Return the record that a line is. Raises ValueError, with the reason, if it is none."""

    def resembles(self, line: str) -> bool:
        """Return whether a line that cannot be parsed may be, or may contain, a record. If not, it is plain text."""

    def is_truncated(self, line: str) -> bool:
        """Return whether a line that cannot be parsed is known to be the beginning of a record."""


class Json:
    """One JSON object on each line."""

    parse: Callable[[str], Record] = _decode

    def resembles(self, line: str) -> bool:
        line = line.strip()
        return line.startswith("{") or ('":' in line and line.endswith("}")) or bool(re.search(r'\{\s*+\\?"', line))

    def is_truncated(self, line: str) -> bool:
        return _is_truncated(line)


class Logfmt:
    """Pairs such as `level=info msg="became leader"`, with strings quoted as Go quotes them."""

    def __init__(self, strings: Collection[str] = ()) -> None:
        self._strings = strings
        self.parse: Callable[[str], Record] = self._parse

    def _parse(self, line: str) -> Record:
        record: Record = {}
        at = 0
        while at < len(line):
            if (pair := _PAIR.match(line, at)) is None:
                raise ValueError(f"there is no key=value at character {at + 1}")
            (key, quoted, bare), at = pair.groups(), pair.end()
            if quoted is not None:
                value: object = _ESCAPE.sub(_unescaped, quoted)
            else:
                value = bare if key in self._strings else _typed(bare)
            if record.setdefault(key, value) != value:
                raise ValueError(f"the key {key[:80]!r} has two values")
        return record

    def resembles(self, line: str) -> bool:
        return bool(re.search(r"(?<![^\s])[\w.@-]++=", line)) or Json().resembles(line)

    def is_truncated(self, line: str) -> bool:
        for ending in ("=", '"', 'n"'):  # within a key, a string, or an escape
            with suppress(ValueError):
                return bool(self._parse(line.removesuffix("\0") + ending))
        return False


class Text:
    """Lines that regular expressions take apart. `names` has words that show an unmatched line to be an event's."""

    def __init__(self, log: Log, names: Collection[str]) -> None:
        self._patterns = [(name, re.compile(pattern)) for name, pattern in log.patterns()]
        self._strings, self._name_path = log.strings, "event" if log.convert else log.event or "event"
        self._names = re.compile(rf"(?<!\w)(?:{'|'.join(map(re.escape, names))})(?!\w)") if names else None
        self.parse: Callable[[str], Record] = self._parse if self._patterns else lambda line: {"text": line}

    def _parse(self, line: str) -> Record:
        for (name, pattern), spelling in product(self._patterns, dict.fromkeys((line, line.rstrip()))):
            if found := pattern.fullmatch(spelling):
                groups = ((key, text) for key, text in found.groupdict().items() if text is not None)
                record = {key: text if key in self._strings else _typed(text) for key, text in groups}
                return record if name is None else record | {self._name_path: name}
        raise ValueError("no log.pattern matches the whole line")

    def resembles(self, line: str) -> bool:
        if not self._patterns or (self._names and self._names.search(line)):
            return True
        return any(pattern.search(line) for _, pattern in self._patterns)

    def is_truncated(self, line: str) -> bool:
        return line.endswith("\0")


def format_of(log: Log, names: Collection[str]) -> Format:
    """Return the format of a log's lines. `names` has the names of the records that are events."""
    return Json() if log.is_json else Logfmt(log.strings) if log.format == "logfmt" else Text(log, names)


class Times:
    """Rewrites the times of one run from a format of `strptime` to RFC 3339.

    Times without a year are put into 2000, which has every day. They begin again at New Year, or at midnight if they
    have no date either. Their order is therefore certain only while they span less than half of that period.
    """

    def __init__(self, form: str) -> None:
        directives = set(re.findall("%(.)", form))
        has_day = not directives.isdisjoint("dj")
        self._form = form
        self._period = None if directives & set("YyGcx") else timedelta(days=366 if has_day else 1)
        self._earliest: datetime | None = None
        self._latest: datetime | None = None

    def rewritten(self, text: str) -> str:
        """Return a time in RFC 3339. Raises ValueError if it has another format, or if its order is uncertain."""
        if self._period is None:
            return datetime.strptime(text, self._form).isoformat(timespec="microseconds")
        time = datetime.strptime(f"2000 {text}", f"%Y {self._form}")
        self._earliest, self._latest = min(self._earliest or time, time), max(self._latest or time, time)
        if self._latest - self._earliest > self._period / 2:
            missing, limit = ("year", "New Year") if self._period.days > 1 else ("date", "midnight")
            raise ValueError(f"the times have no {missing}, and may cross {limit}; log them with the {missing}")
        return time.isoformat(timespec="microseconds")


def after_truncation(line: str) -> list[str] | None:
    """Return the whole JSON records of a line that a killed process left unfinished, or None if it is no such line.

    The next process may have appended its first record to the line. The end of `{"a": 1, "b": {"c": 2}` may be such a
    record, or a part of the truncated one. It counts as a record only if it begins with the same key as the line.
    """
    is_cut = _is_truncated(line)
    if tail := _trailing_object(line):
        head = line.removesuffix(tail)
        with suppress(msgspec.DecodeError):
            _decode(head)
            return [head, tail]  # only the line feed is missing
        if _is_truncated(head) and (not is_cut or tail.startswith(head.partition(":")[0])):
            return [tail]
    return [] if is_cut else None


def _is_truncated(line: str) -> bool:
    """Return whether a line is the beginning of a JSON object. `read_lines` gives NUL for half a character."""
    line = line.removesuffix("\0")
    for ending in ("", "0"):  # a number may end too early, as in "1."
        try:
            _decode(line + ending)
        except msgspec.DecodeError as error:
            if "truncated" in str(error):
                return line.lstrip()[:1] in ("{", "")
    return False


def _trailing_object(line: str) -> str:
    """Return the JSON object at the end of a line if other text precedes it, and otherwise ""."""
    encoded = memoryview(line.encode())  # slices are not copied, so the cost stays linear
    for start in re.finditer(rb'(?<=.)\{(?= ?")', encoded):
        with suppress(msgspec.DecodeError, RecursionError):
            _decode(encoded[start.start() :])
            return str(encoded[start.start() :], "utf-8")
    return ""


def _typed(text: str) -> str | int | float | bool:
    """Return the number or Boolean that a text spells as JSON would, without an exponent, and otherwise the text."""
    if number := _NUMBER.fullmatch(text):
        return float(text) if number[1] else int(text)
    return _BOOLEANS.get(text, text)


def _unescaped(escape: re.Match[str]) -> str:
    text = escape[0]
    if len(text) == 2:
        return _ESCAPED.get(text[1], text)
    if text[1] == "x":
        return bytes.fromhex(text.replace("\\x", "")).decode(errors="backslashreplace")
    code = int(text[2:], 16)
    return text if 0xD800 <= code < 0xE000 or code > 0x10FFFF else chr(code)
