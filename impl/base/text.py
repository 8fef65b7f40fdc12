"""The one way in which the server and its commands turn a user's file into text, and parse JSON that a user wrote.

A file is UTF-8, unless it begins with the byte-order mark of UTF-16. Any other bytes are an error, and so is NUL. No
message quotes a file, which may hold secrets. docs/reference/limits.md#text-files states the limits.
"""

import json
from collections import Counter
from pathlib import Path
from typing import Any, BinaryIO, Final, NoReturn

import msgspec
import webencodings

from impl.base.errors import ConfigError
from impl.base.text_limits import check_nesting

FILE_BYTES_MAX: Final = 8 * 2**20
NESTING_MAX: Final = 64


class BadText(ConfigError):
    """A file is too large, or is not text in an encoding that we read."""


def read_text(file: Path, name: str = "", bytes_max: int = FILE_BYTES_MAX) -> str:
    """Return the text of a file, with LF at the ends of its lines.

    Messages call the file `name`, if one is given. Give one if the path might be a misplaced secret.

    Raises:
        BadText: The file is too large, or is not text.
        OSError: The file cannot be read.
    """
    with file.open("rb") as opened:
        return read_stream(opened, name or str(file), bytes_max)


def read_stream(stream: BinaryIO, name: str, bytes_max: int = FILE_BYTES_MAX) -> str:
    """Return the text of a stream, such as standard input, by the rules of `read_text`."""
    if len(content := stream.read(bytes_max + 1)) > bytes_max:
        raise BadText(f"{name}: is larger than the limit of {bytes_max:,} bytes")
    try:
        text: str = webencodings.decode(content, "utf-8", errors="strict")[0]
    except UnicodeDecodeError as error:
        line = error.object[: error.start].decode(error.encoding).count("\n") + 1
        raise BadText(f"{name}: line {line} is not {error.encoding.upper()} text; save the file as UTF-8") from None
    if (at := text.find("\0")) >= 0:
        line = text.count("\n", 0, at) + 1
        raise BadText(
            f"{name}: line {line} has a NUL byte, so the file is damaged, or binary, or UTF-16 without a byte-order "
            "mark; save it as UTF-8"
        )
    return text.replace("\r\n", "\n").replace("\r", "\n")


def parse_json(text: str) -> Any:
    """Parse JSON, and raise ValueError with the cause if it is invalid.

    A key that is repeated in one object is invalid, because parsers differ in which value they use.
    """
    check_nesting(text.encode("ascii", "replace"), NESTING_MAX)
    try:
        value = json.loads(text, object_pairs_hook=_object, parse_constant=_refuse_constant)
        msgspec.json.encode(value)
    except UnicodeEncodeError:
        raise ValueError("a string has half of a surrogate pair") from None
    return value


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(members := dict(pairs)) < len(pairs):
        [(key, _)] = Counter(key for key, _ in pairs).most_common(1)
        raise ValueError(f"the key {key[:80]!r} is repeated in one object")
    return members


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a number")
