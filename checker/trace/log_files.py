"""Finds the files of a run's logs, and puts the parts of a rotated log in order. log_records.py reads them."""

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.operations import HISTORY_FILE
from checker.trace.log_section import Log

_DATE: Final = r"[._-]\d{4}-?\d\d-?\d\d[\dTZ.:_-]*?"
_PACKED: Final = r"(?P<packed>\.(?:gz|bz2|xz|zst|zip))?"
_ROTATED: Final = re.compile(
    rf"(?P<stem>.+?)(?:(?:(?P<date>{_DATE})|\.(?P<number>\d+))(?P<extension>\.[a-z]+)??|[_-](?P<count>\d+)|\.old)?"
    + _PACKED
)
"""The name of an older part of a log. For `n1.log`, examples are `n1.log.2.gz`, `n1.1.log` and `n1-2025-01-31.log`."""
_EXTENSIONS: Final = re.compile(rf"(?<=.)\.[A-Za-z]\w*(?:[._-]\d[\dTZ.:_-]*?|\.old)?{_PACKED}$")


@dataclass(frozen=True, slots=True, eq=False)
class LogFile:
    """One log. `parts` has its files, oldest first, and `path` is where its program writes it."""

    path: Path
    parts: tuple[Path, ...]

    def fields(self) -> dict[str, str]:
        """Return the reserved fields that the log's path gives to each of its records."""
        return {"$file": _EXTENSIONS.sub("", self.path.name), "$folder": self.path.absolute().parent.name}


def log_files(runs: Sequence[Path], log: Log, *, has_history: bool) -> list[LogFile]:
    """Return the logs among `runs` that are files, and those that `log.files` matches in the others, sorted by name.

    If `has_history` is true, a folder's history.ndjson is no log.

    Raises CannotCheck if a folder has none, if a rotated or compressed part lies beside them and would not be read, or
    if the order of a log's parts is not certain.
    """
    matched = {run: _matched(run, log, has_history) for run in runs}
    files = {path.absolute(): path for paths in matched.values() for path in paths}
    if odd := next((path for path in files.values() if not path.is_file()), None):
        raise CannotCheck(f"{odd}: is not a regular file, nor a link to one; restore the log")
    read = frozenset(files)
    for run, paths in matched.items():
        others = list(_other_parts(run, log.files, read))
        if others and not log.rotated:
            raise CannotCheck(
                f"{others[0]}: looks like a rotated or compressed part of {_live_name(others[0].name)}, and would not "
                "be read; set log.rotated = true, or move this file away if it is not from the same run"
            )
        if not paths and not others:
            raise CannotCheck(f"{run}: is neither a log nor a directory with files {log.files}; see log.files")
        files |= {path.absolute(): path for path in others}
    logs: dict[Path, list[Path]] = {}
    for path in sorted(files.values()):
        logs.setdefault(path.with_name(_live_name(path.name)) if log.rotated else path, []).append(path)
    return [LogFile(path, _oldest_first(path, logs[path]) if log.rotated else (path,)) for path in sorted(logs)]


def _matched(run: Path, log: Log, has_history: bool) -> list[Path]:
    if run.is_file():
        return [run]
    history = run / HISTORY_FILE if has_history else None
    files = [path for path in run.glob(log.files) if not path.is_dir() and path != history]
    if log.files == Log().files:
        files += (path for path in run.glob(f"{log.files}.gz") if not path.with_suffix("").exists())
    return files


def _other_parts(run: Path, pattern: str, read: Collection[Path]) -> Iterator[Path]:
    """Yield the rotated and compressed parts of the logs of `run` whose absolute paths are not in `read`."""
    if run.is_file():
        folders = {run.parent}
    else:
        parent = Path(pattern).parent
        folders = {path.parent for path in run.glob(pattern)}
        folders.update(filter(Path.is_dir, run.glob(f"{parent}/")) if parent.name else [run])
    for other in sorted(path for folder in folders for path in folder.glob("*") if path.absolute() not in read):
        if (name := _live_name(other.name)) == other.name:
            continue
        is_part = name == run.name if run.is_file() else Path(name).match(Path(pattern).name)
        is_copy = run.is_file() and re.fullmatch(re.escape(name) + _PACKED, other.name)
        if is_part and not is_copy and other.is_file():
            yield other


def _live_name(name: str) -> str:
    """Return the name that a file had before it was rotated or compressed."""
    rotated = _ROTATED.fullmatch(name)
    return rotated["stem"] + (rotated["extension"] or "") if rotated else name


def _oldest_first(live: Path, parts: Sequence[Path]) -> tuple[Path, ...]:
    """Return the parts of the log at `live`: those with dates ascending, or with numbers descending, and then itself.

    Raises CannotCheck if their names leave the order open, or show that a part is missing.
    """
    ranks: dict[Path, int] = {}
    schemes: dict[str, Path] = {}
    newest: list[Path] = []
    for part in parts:
        named = _ROTATED.fullmatch(part.name)
        if named is None or part.name == live.name + (named["packed"] or ""):
            newest.append(part)
        elif named["date"]:
            digits = re.sub(r"\D", "", named["date"])
            ranks[part], schemes[f"{len(digits)} digits {named['extension']}"] = int(digits), part
        elif number := named["number"] or named["count"]:
            ranks[part], schemes["number"] = -int(number), part
        else:
            ranks[part], schemes["old"] = 0, part
    older = sorted(ranks, key=ranks.__getitem__)
    ties = next(([one, other] for one, other in pairwise(older) if ranks[one] == ranks[other]), [])
    for rivals in (newest, list(schemes.values()), ties):
        if len(rivals) > 1:
            raise CannotCheck(
                f"{rivals[0]} and {rivals[1]} are both parts of {live.name}, and their names do not say which is "
                "older; remove one if it is a copy, or rename it"
            )
    numbers = {-rank for rank in ranks.values()} if "number" in schemes else {0}
    gap = next((number for number in range(1, max(numbers)) if number not in numbers), None)
    # Some libraries write each day's log under its date from the start, as in n1-2025-01-31.log.
    is_dated = bool(older) and "number" not in schemes and not older[-1].name.startswith(live.name)
    if gap or not (newest or is_dated):
        missing = f"the part number {gap}" if gap else "the newest part"
        raise CannotCheck(f"{live}: {missing} is missing, although there is {older[0].name}; restore it")
    return (*older, *newest)
