"""Parses Jepsen's history files into events, which are maps with `type`, `f`, `value` and so on.

All values become JSON values: keywords and symbols are strings, sets are lists, and the keys of maps are strings.
"""

import json
import re
from collections.abc import Callable, Iterator
from functools import cache, lru_cache
from typing import Any, Final, NamedTuple

from checker.support.text import NESTING_MAX

_TYPES: Final = "invoke|ok|fail|info"
_JSON: Final = re.compile(rf'\s*\[\s*\{{\s*"|\s*\{{\s*".*"type"\s*:\s*"(?:{_TYPES})"')
_NATIVE: Final = re.compile(r'\s*(?:\{\s*(?:"|\Z)|\Z)')
_EDN: Final = re.compile(r"(?:[\s,(\[]|;.*)*+(?:#[a-zA-Z_]|\{\s*:|[)\]]|\Z)")
_LOG_EVENT: Final = re.compile(r"(?<![^\s|:\]])(\d{1,30}|:nemesis)\s+:(\w+)\s+:(\S+)\s*(.*)")
_LOG_TYPE: Final = re.compile(rf"(?<!:type)\s:(?:{_TYPES})\s+:|\d\s+:(?:{_TYPES})\s*$", re.IGNORECASE)
"""The sign of an event anywhere in a line of a log. An event that is quoted as a map does not have it."""
_BARE_PREFIX: Final = re.compile(r"\s*|.*jepsen\.(?:util|print)\S* +(?:- +)?")
_BETWEEN_JSON: Final = re.compile(r"[\s,\[\]]*")
_OPENERS: Final = {"[": "VECTOR_START", "(": "LIST_START", "{": "MAP_START", "#{": "SET_START"}
_CLOSERS: Final = {"VECTOR_START": "]", "LIST_START": ")", "MAP_START": "}", "SET_START": "}"}
_WITHOUT_VALUE: Final = ("TAG", "MAP_NAMESPACE_TAG", "CARET")
_WORD: Final = re.compile(r"""([][(){}]|#\{|[^][(){} \t,"]++|"(?:[^"\\]|\\.)*+"|".*)[ \t,]*+""")
"""A bracket, a string, or the text between these and spaces. A string that does not end takes the rest of the line."""
_as_json: Final = json.JSONEncoder(sort_keys=True).encode


class Event(NamedTuple):
    """An invocation or a completion, and the line on which it begins."""

    line: int
    fields: dict[str, Any]


class Malformed(Exception):
    """An error at a numbered line of a Jepsen history. The message says what is wrong and how to repair it."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line


def is_native(beginning: str) -> bool:
    """Return whether a file that starts with this text is in the checker's own format, and not in one of Jepsen's."""
    return bool(_NATIVE.match(beginning)) and not _JSON.match(beginning)


def parser_for(text: str) -> Callable[[str], Iterator[Event]]:
    """Return the parser for the text of one of Jepsen's files. The parser raises `Malformed` for invalid input."""
    return parse_json if _JSON.match(text) else parse_edn if _EDN.match(text) else parse_log


def parse_json(text: str) -> Iterator[Event]:
    """Yield the events of a JSON history, whose objects are in an array or follow one another.

    Raises:
        Malformed: The text is not JSON, is cut short, or has a value that is not an object.
    """
    decoder, lines, at = json.JSONDecoder(), _Lines(text), 0
    while (between := _BETWEEN_JSON.match(text, at)) and (start := between.end()) < len(text):
        try:
            value, at = decoder.raw_decode(text, start)
        except (ValueError, RecursionError) as error:
            line = error.lineno if isinstance(error, json.JSONDecodeError) else lines.at(start)
            raise Malformed(line, f"this is not JSON ({error}); repair the line, or remove it") from None
        yield _event(lines.at(start), value)
    if text.lstrip().startswith("[") and not text.rstrip().endswith("]"):
        raise Malformed(lines.at(at), "the file ends inside its array; if it is complete, add the ]")


def parse_log(text: str) -> Iterator[Event]:
    """Yield the events in Jepsen's history.txt or jepsen.log, ignoring the lines that have no type of event.

    An event has a process, a type, a function and a value, as in `3 :invoke :write 4`. Any text may precede it.

    Raises:
        Malformed: There is no event, a line has only a part of one or more than one, or a value is not EDN.
    """
    lines, has_events = text.split("\n"), False
    for number, line in enumerate(lines, 1):
        found, types = _LOG_EVENT.search(line), len(_LOG_TYPE.findall(line))
        if not (types or (found and _BARE_PREFIX.fullmatch(line, 0, found.start()))):
            continue
        if not found or types > 1:
            raise Malformed(number, "this is not one whole event, as `3 :invoke :write 4` is; repair the line")
        process, kind, function, rest = found.groups()
        has_value, has_events = kind in ("invoke", "ok"), True
        fields = {"process": int(process) if process.isdigit() else process[1:], "type": kind, "f": function}
        if has_value and not rest and process != ":nemesis":
            raise Malformed(number, "the value is missing; if the log was cut off here, remove the line")
        if has_value and number == len(lines):
            raise Malformed(
                number, "the value may be cut off; if it is complete, add a newline, or else remove the line"
            )
        try:
            yield Event(number, fields | ({"value": _first_value(rest)} if has_value else {"error": rest.strip()}))
        except Malformed as error:
            raise Malformed(number, str(error)) from None
    if not has_events:
        raise Malformed(1, "this is not a history; docs/verify/histories.md describes the formats")


def parse_edn(text: str) -> Iterator[Event]:
    """Yield the events of an EDN history, whose maps are in a vector or a list, or follow one another.

    Raises:
        Malformed: The text is not EDN, is cut short, or has a value that is not a map.
    """
    for line, value in _values(text, is_unwrapped=True):
        yield _event(line, value)


def _event(line: int, value: object) -> Event:
    if not isinstance(value, dict):
        raise Malformed(line, f"{value!r:.60} is not an event; each is a map with type, f, value and process")
    return Event(line, value)


@lru_cache(maxsize=4096)
def _first_value(text: str) -> Any:
    return next(_values(text, is_unwrapped=False), (0, None))[1]


class _Lines:
    """A converter from offsets in a text to line numbers. Offsets must be queried in ascending order."""

    def __init__(self, text: str) -> None:
        self._text, self._position, self._line = text, 0, 1

    def at(self, position: int) -> int:
        self._line += self._text.count("\n", self._position, position)
        self._position = position
        return self._line


class _Open(NamedTuple):
    """An EDN collection that is not yet closed. If `kind` is "", it is a `#_` that awaits the value to discard."""

    kind: str
    position: int
    items: list[Any]


class _Bracket(NamedTuple):
    """A bracket in a line of EDN. `kind` is the lexer's name for an opening one, and "" for a closing one."""

    kind: str
    closer: str


@cache
def _lexer() -> Any:
    from edn_format import edn_lex  # lazy import: it takes as long as checking dozens of files

    return edn_lex.lex()


def _values(text: str, *, is_unwrapped: bool) -> Iterator[tuple[int, Any]]:
    """Parse EDN, and yield (line number, value) for each outermost value.

    If `is_unwrapped` is true, an outermost vector or list yields its items instead. Only the lexer of `edn_format` is
    used, because its parser reports no lines and refuses tags such as #jepsen.history.Op.
    """
    lines, opened = _Lines(text), list[_Open]()
    for kind, value, position in _tokens(text, lambda: NESTING_MAX - len(opened)):
        if kind in _CLOSERS or kind == "DISCARD_TAG":
            opened.append(_Open(kind if kind in _CLOSERS else "", position, []))
            if len(opened) > NESTING_MAX:
                raise Malformed(lines.at(position), f"values are nested more than {NESTING_MAX} deep; is a ] missing?")
            continue
        if kind.endswith("_END"):
            if not opened or _CLOSERS.get(opened[-1].kind) != value:
                raise Malformed(lines.at(position), f"this {value} closes nothing; add the bracket that is missing")
            kind, position, value = opened.pop()
            if kind != "MAP_START" and is_unwrapped and not opened:
                continue
            try:
                value = _collection(kind, value)
            except ValueError as error:
                raise Malformed(lines.at(position), str(error)) from None
        if opened and not opened[-1].kind:
            opened.pop()
        elif not opened or (is_unwrapped and len(opened) == 1 and opened[0].kind != "MAP_START"):
            yield lines.at(position), value
        else:
            opened[-1].items.append(value)
    if opened:
        line = text.count("\n", 0, opened[-1].position) + 1
        raise Malformed(line, "the file ends before what begins here; complete it, or remove it")


def _collection(kind: str, items: list[Any]) -> Any:
    """Return the JSON value of a collection that a token of this kind has opened. Raises ValueError for a bad map."""
    if kind == "MAP_START":
        if len(items) % 2:
            raise ValueError("this map has a key without a value; add it, or nil")
        keys = [key if type(key) is str else json.dumps(key) for key in items[::2]]
        if len(fields := dict(zip(keys, items[1::2], strict=True))) < len(keys):
            raise ValueError("this map has a key twice; keep only one")
        return fields
    if kind == "SET_START":  # equal sets must become equal lists
        items.sort(key=None if all(type(item) is int for item in items) else _as_json)
    return items


def _tokens(text: str, levels_left: Callable[[], int]) -> Iterator[tuple[str, Any, int]]:
    """Yield (kind, JSON value, offset) for each EDN token. Raise `Malformed` for text that is not EDN.

    The lexer is slow, so a map that fills the rest of its line is one token if `_plain_map` can read it.
    `levels_left` returns how deeply such a map may be nested.
    """
    lexer, line_end = _lexer().clone(), 0
    lexer.input(text)
    try:
        for token in iter(lexer.token, None):
            kind, value = token.type, token.value
            if kind == "MAP_START" and token.lexpos >= line_end:  # one attempt for each line keeps the cost linear
                line_end = text.find("\n", token.lexpos) % (len(text) + 1)
                if (fields := _plain_map(text[token.lexpos : line_end], levels_left())) is not None:
                    kind, value, lexer.lexpos = "MAP", fields, line_end
            elif kind == "KEYWORD" or (kind == "SYMBOL" and hasattr(value, "name")):
                value = value.name
            elif kind in ("FLOAT", "RATIO"):
                value = float(value)
            elif kind in ("CHAR", "WHITESPACE"):
                value = str(value)
            if kind not in _WITHOUT_VALUE:
                yield kind, value, token.lexpos
    except (ValueError, ArithmeticError):
        line = text.count("\n", 0, lexer.lexpos) + 1
        raise Malformed(line, f"{text[lexer.lexpos : lexer.lexpos + 30]!r} is not EDN; repair the line") from None


def _plain_map(line: str, levels_max: int) -> Any:
    """Return the value of a line that has exactly one map, of collections and single values.

    The result is None for any other line, such as one with a comment, a tag or a mistake. `_values` then reads it.
    """
    items: list[Any] = []
    opened: list[tuple[_Bracket, list[Any]]] = []
    try:
        for word in map(_word, _WORD.findall(line)):
            if type(word) is not _Bracket:
                items.append(word)
            elif word.kind:
                opened.append((word, items))
                items = []
                if len(opened) > levels_max:
                    return None
            else:
                (kind, closer), outer = opened.pop()
                if closer != word.closer:
                    return None
                outer.append(items if closer != "}" else _collection(kind, items))
                items = outer
    except (IndexError, ValueError, Malformed):
        return None
    return items[0] if len(items) == 1 and not opened else None


@lru_cache(maxsize=4096)
def _word(text: str) -> Any:
    """Return the bracket or the single value that a match of `_WORD` is. Raises ValueError or `Malformed` otherwise."""
    if text.isdecimal() and "1" <= text[0] <= "9":
        return int(text)
    if text in _CLOSERS.values():
        return _Bracket("", text)
    if text in _OPENERS:
        return _Bracket(_OPENERS[text], _CLOSERS[_OPENERS[text]])
    if len(text) > 1 and text[0] == text[-1] == '"' and "\\" not in text:
        return text[1:-1]
    if text[0] != '"' and any(sign in text for sign in ";#\\"):  # these can reach beyond the word
        raise ValueError(text)
    [(_, value, _)] = _tokens(text, lambda: 0)
    return value
