"""Finds the files of a log, and reads their records. No line is left out, except a last one that was cut short."""

import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any, Final

import msgspec

from checker.errors import CannotCheck
from checker.operations import HISTORY_FILE
from checker.text import read_lines, require_shallow
from checker.trace import otlp
from checker.trace.log_section import Log
from checker.trace.manifest import Manifest

SAMPLED_RECORDS: Final = 100
_DATE: Final = r"[._-]\d{4}-?\d\d-?\d\d[\dTZ.:_-]*?"
_ROTATED: Final = re.compile(
    rf"(?P<stem>.+?)(?:(?:\.\d+|{_DATE})(?P<extension>\.[a-z]+)??|[_-]\d+|\.old)?(?P<packed>\.(?:gz|bz2|xz|zst|zip))?"
)
"""The name of an older part of a log. For `n1.log`, examples are `n1.log.2.gz`, `n1.1.log` and `n1-2025-01-31.log`."""
_decode: Final = msgspec.json.Decoder(dict[str, Any]).decode


def log_files(runs: Sequence[Path], manifest: Manifest) -> list[Path]:
    """Return those of `runs` that are files, and the files that `log.files` matches in the others, sorted by name.

    Raises CannotCheck if a folder has none, or if a rotated or compressed log lies beside them and would not be read.
    """
    assert manifest.log is not None
    files = {path.absolute(): path for run in runs for path in _matched(run, manifest)}
    if odd := next((path for path in files.values() if not path.is_file()), None):
        raise CannotCheck(f"{odd}: is not a regular file, nor a link to one; restore the log")
    for run in runs:
        _require_no_other_part(run, manifest.log.files, files.keys())
    return sorted(files.values())


def _matched(run: Path, manifest: Manifest) -> list[Path]:
    assert manifest.log is not None
    if run.is_file():
        return [run]
    pattern, history = manifest.log.files, run / HISTORY_FILE if manifest.history is not None else None
    files = [path for path in run.glob(pattern) if not path.is_dir() and path != history]
    if pattern == Log().files:
        files += (path for path in run.glob(f"{pattern}.gz") if not path.with_suffix("").exists())
    if not files:
        raise CannotCheck(f"{run}: is neither a log nor a directory with files {pattern}; see log.files")
    return files


def _require_no_other_part(run: Path, pattern: str, read: Collection[Path]) -> None:
    """Raise CannotCheck if a log of `run` has a rotated or compressed part whose absolute path is not in `read`."""
    if run.is_file():
        folders = {run.parent}
    else:
        parent = Path(pattern).parent
        folders = {path.parent for path in run.glob(pattern)}
        folders.update(filter(Path.is_dir, run.glob(f"{parent}/")) if parent.name else [run])
    for other in sorted(path for folder in folders for path in folder.glob("*") if path.absolute() not in read):
        rotated = _ROTATED.fullmatch(other.name)
        if rotated is None or (name := rotated["stem"] + (rotated["extension"] or "")) == other.name:
            continue
        is_part = name == run.name if run.is_file() else Path(name).match(Path(pattern).name)
        is_copy = run.is_file() and other.name == f"{name}{rotated['packed']}"
        if is_part and not is_copy and other.is_file():
            raise CannotCheck(
                f"{other}: looks like a rotated or compressed part of {name}, and would not be read; join the parts "
                "into one file, oldest first, or move this one away if it is not from the same run"
            )


def records_of(path: Path, log_format: str, notes: list[str]) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield each record of a log with the number of its line. Raises CannotCheck if a line is malformed.

    `notes` gets a note if the last line is the beginning of a JSON object, and has no line feed.
    """
    lines = enumerate(read_lines(path), start=1)
    for number, line in lines:
        if not line or line.isspace():
            continue
        require_shallow(line, path, number)
        try:
            record = _decode(line)
            if log_format == "otlp":
                yield from ((number, span) for span in otlp.spans(record))
            else:
                yield number, record
        except msgspec.DecodeError as error:
            if not _is_cut_short(line) or next(lines, None):
                raise CannotCheck(f"{path}:{number}: is not {log_format} ({error}): {line[:80]!r}") from error
            notes.append(f"{path}:{number}: the last line is truncated, as a killed process leaves it; left out")


def first_records(path: Path, log_format: str) -> Iterator[dict[str, Any]]:
    """Yield the first few records of any file, as far as it is a log."""
    if path.is_file():
        with suppress(CannotCheck):
            yield from (record for _, record in islice(records_of(path, log_format, []), SAMPLED_RECORDS))


def _is_cut_short(line: str) -> bool:
    """Return whether a line is the beginning of a JSON object. `read_lines` gives NUL for half a character."""
    line = line.removesuffix("\0")
    for ending in ("", "0"):  # a number may end too early, as in "1."
        try:
            _decode(line + ending)
        except msgspec.DecodeError as error:
            if "truncated" in str(error):
                return line.lstrip()[:1] in ("{", "")
    return False
