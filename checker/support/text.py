"""The one way in which the checker and the harness turn a user's file into text.

A file is UTF-8, unless it begins with the byte-order mark of UTF-16. Any other bytes are an error, and so is NUL. A
file whose name ends in `.gz`, `.bz2` or `.xz` is decompressed first. Every function raises CannotCheck, with the name
of the file and the cause, if the file cannot be read or exceeds a limit. docs/reference/limits.md has the limits.
"""

import bz2
import gzip
import json
import lzma
import re
import tomllib
import zlib
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final, NoReturn

import webencodings

from checker.errors import CannotCheck

DOCUMENT_CHARS_MAX: Final = 64 * 2**20
"""The longest file that is read whole, such as a spec."""
TOML_CHARS_MAX: Final = 2**20
"""The longest TOML file. The parser may need several hundred bytes for each character."""
LINE_CHARS_MAX: Final = 16 * 2**20
"""The longest line of a file that is read line by line, such as a log."""
NESTING_MAX: Final = 64
"""The most brackets that may be open at once, and the most parts of a dotted key in TOML."""
_CHUNK_BYTES: Final = 2**20
_OPENERS: Final[Mapping[str, Callable[[Path, str], Any]]] = {".gz": gzip.open, ".bz2": bz2.open, ".xz": lzma.open}

# A string need not be closed, so that no match fails after a long search, and the cost stays linear.
_STRING: Final = r'"[^"\\\n]*+(?:\\.[^"\\\n]*+)*+"?'
_BRACKET: Final = r"(?P<open>[\[{])|(?P<close>[\]}])"
_JSON_TOKEN: Final = re.compile(f"{_STRING}|{_BRACKET}")
_TOML_TOKEN: Final = re.compile(
    rf'"""(?:[^"\\]|\\[\s\S]|"(?!""))*+"{{0,5}}|{_STRING}'
    r"|'''(?:[^']|'(?!''))*+'{0,5}|'[^'\n]*+'?"
    rf"|#.*+|{_BRACKET}|(?P<dot>\.)|(?P<separator>[=,\n])"
)


class _CutCharacter(CannotCheck):
    """A file ends in the middle of a character."""


def read_text(file: Path, chars_max: int = DOCUMENT_CHARS_MAX) -> str:
    """Return the whole text of a file, with each CR LF turned into LF."""
    chunks, size = [], 0
    for chunk in _chunks(file):
        if (size := size + len(chunk)) > chars_max:
            raise CannotCheck(f"{file}: is longer than the limit of {chars_max:,} characters")
        chunks.append(chunk)
    return "".join(chunks).replace("\r\n", "\n")


def read_lines(file: Path) -> Iterator[str]:
    """Yield the pieces of a file between its line feeds. The last piece is "" if the file ends with a line feed.

    A process that is killed may leave half a character at the end of its log. The last piece then ends with NUL, which
    no text contains and no parser accepts, so the caller treats it like any other truncated line.
    """
    rest, count = "", 0
    try:
        for chunk in _chunks(file):
            lines = (rest + chunk).replace("\r\n", "\n").split("\n")
            if len(lines[0]) > LINE_CHARS_MAX:  # The other lines are shorter than a chunk.
                limit = f"the limit of {LINE_CHARS_MAX:,} characters"
                raise CannotCheck(f"{file}:{count + 1}: the line is longer than {limit}")
            rest = lines.pop()
            count += len(lines)
            yield from lines
    except _CutCharacter:
        rest += "\0"
    yield rest


def read_toml(file: Path) -> dict[str, Any]:
    """Return the tables of a TOML file."""
    text = read_text(file, TOML_CHARS_MAX)
    _require_shallow(text, _TOML_TOKEN, file, 1)
    try:
        return tomllib.loads(text)
    except ValueError as error:
        raise CannotCheck(f"{file}: is not TOML: {error}") from error


def read_json(file: Path, chars_max: int = DOCUMENT_CHARS_MAX) -> Any:
    """Return the value in a JSON file. A key that occurs twice in one object is an error."""
    text = read_text(file, chars_max)
    require_shallow(text, file)
    try:
        return json.loads(text, object_pairs_hook=_object, parse_constant=_refuse_constant)
    except ValueError as error:
        raise CannotCheck(f"{file}: is not JSON: {error}") from error


def require_shallow(text: str, file: Path, first_line: int = 1) -> None:
    """Raise CannotCheck if JSON or EDN, which begins at `first_line` of a file, is nested too deeply.

    Call this before parsing a line from `read_lines`. It costs little if the line has few brackets.
    """
    if text.count("[") + text.count("{") > NESTING_MAX:
        _require_shallow(text, _JSON_TOKEN, file, first_line)


def _require_shallow(text: str, tokens: re.Pattern[str], file: Path, first_line: int) -> None:
    depth = dots = 0
    for token in tokens.finditer(text):
        match token.lastgroup:
            case None:
                continue
            case "open":
                depth += 1
            case "close":
                depth -= 1
            case "dot":
                dots += 1
            case "separator":
                dots = 0
        if depth > NESTING_MAX or dots >= NESTING_MAX:
            line = first_line + text.count("\n", 0, token.start())
            raise CannotCheck(f"{file}:{line}: is nested deeper than the limit of {NESTING_MAX} levels")


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(fields := dict(pairs)) < len(pairs):
        [(key, _)] = Counter(key for key, _ in pairs).most_common(1)
        raise ValueError(f"the key {key[:80]!r} is repeated in one object; keep only one")
    return fields


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a number")


def _chunks(file: Path) -> Iterator[str]:
    if file.suffix in (".zst", ".zip"):
        raise CannotCheck(f"{file}: only {', '.join(_OPENERS)} can be decompressed; unpack the file first")
    line = 1
    try:
        with _OPENERS.get(file.suffix, open)(file, "rb") as opened:
            blocks = iter(partial(opened.read, _CHUNK_BYTES), b"")
            for chunk in webencodings.iter_decode(blocks, "utf-8", errors="strict")[0]:
                if (at := chunk.find("\0")) >= 0:
                    line += chunk.count("\n", 0, at)
                    raise CannotCheck(
                        f"{file}:{line}: has a NUL byte, so it is damaged, or binary, or UTF-16 without a byte-order "
                        "mark; save the file as UTF-8"
                    )
                line += chunk.count("\n")
                yield chunk
    except UnicodeDecodeError as error:
        line += error.object[: error.start].decode(error.encoding).count("\n")
        kind = _CutCharacter if error.reason in ("unexpected end of data", "truncated data") else CannotCheck
        raise kind(f"{file}:{line}: is not {error.encoding.upper()} text; save the file as UTF-8") from error
    except (OSError, EOFError, zlib.error, lzma.LZMAError) as error:
        raise CannotCheck(f"{file}: cannot be read: {getattr(error, 'strerror', None) or error}") from error
