"""The files of a run that may come from anyone. An origin can hold links, pipes and devices under any name."""

from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck

_RECORDS: Final = ("*.json", "*.ndjson", "*.edn", "traces/*.ndjson")


def require_regular_files(run: Path) -> None:
    """Raise CannotCheck if a record of the run is a pipe, a device or the like: reading it might never end."""
    for pattern in _RECORDS:
        for path in run.glob(pattern):
            if not path.is_file():
                raise CannotCheck(f"{path}: is not a regular file; remove it from the run")


def replace_file(path: Path, content: bytes) -> None:
    """Write a new file in place of whatever has its name, and never through a link. Raises OSError."""
    path.unlink(missing_ok=True)
    with path.open("xb") as file:
        file.write(content)


def is_truncated(last_line: bytes, error: Exception) -> bool:
    """Whether a line that msgspec could not decode may be the beginning of a JSON object, as a kill leaves it."""
    if isinstance(error, msgspec.ValidationError):
        return False
    return "truncated" in str(error) or not last_line.rstrip().endswith(b"}")
