"""Handles the files of an untrusted run directory, which may have links, pipes and devices under any name."""

from pathlib import Path
from typing import Final, TypeVar

import msgspec

from checker.errors import CannotCheck, Incompatible

_RECORDS: Final = ("*.json", "*.ndjson", "*.edn", "traces/*.ndjson")
_Content = TypeVar("_Content")


def require_regular_files(run: Path) -> None:
    """Raise CannotCheck if a JSON, history or trace file in a run directory is not a regular file.

    Reading a pipe or a device might never end.
    """
    for pattern in _RECORDS:
        for path in run.glob(pattern):
            if not path.is_file():
                raise CannotCheck(f"{path}: is not a regular file; remove it from the run")


def read_json(file: Path, view: type[_Content]) -> _Content:
    """Return the content of a JSON file as the type `view`. Raises CannotCheck if it is unreadable or malformed."""
    try:
        return msgspec.json.decode(file.read_bytes(), type=view)
    except (OSError, msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise CannotCheck(f"{file}: {error}") from error


def require_format(file: Path, field: str, newest: int) -> None:
    """Raise Incompatible if the format number in a field of a JSON file is above `newest`.

    Call this before decoding the file, because a later format may give any other field another type. A file that is
    missing or malformed passes, and is left to its reader.
    """
    try:
        number = read_json(file, dict[str, msgspec.Raw]).get(field) if file.is_file() else None
        found = msgspec.json.decode(number, type=int) if number else 0
    except (CannotCheck, msgspec.DecodeError):
        return
    if found > newest:
        raise Incompatible(
            f"{file} is from a later release of Amberio: its {field} is {found}, and this release reads up to "
            f"{newest}; upgrade Amberio"
        )


def require_no_link(path: Path) -> None:
    """Raise CannotCheck if a path leads through a link in the current directory, which may be an untrusted checkout."""
    for each in (path.absolute(), *path.absolute().parents):
        if each.is_relative_to(Path.cwd()) and each.is_symlink():
            raise CannotCheck(
                f"{each}: is a link, so reports would be written elsewhere; remove it, or name another path"
            )


def replace_file(path: Path, content: bytes) -> None:
    """Delete the file or link at `path`, if any, and create a new file there, so that no link is ever followed.

    The replacement is not atomic. Raises OSError if it fails.
    """
    path.unlink(missing_ok=True)
    with path.open("xb") as file:
        file.write(content)


def is_truncated(last_line: bytes, error: Exception) -> bool:
    """Return whether an undecodable last line may be a JSON object that was cut short when its writer was killed.

    `error` is the exception that msgspec raised for the line.
    """
    if isinstance(error, msgspec.ValidationError):
        return False
    return "truncated" in str(error) or not last_line.rstrip().endswith(b"}")
