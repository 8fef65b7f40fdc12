"""Reads all records of a run's logs for `checker new-spec`, whether or not a manifest can replay them yet."""

import tomllib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from checker.errors import CannotCheck
from checker.operations import HISTORY_FILE
from checker.trace.behaviours import folder_of_logs
from checker.trace.log_files import LogFile, log_files
from checker.trace.log_formats import Record
from checker.trace.log_records import TEXT, LogReader
from checker.trace.log_section import Log

_USUAL_FILES: Final = ("*.ndjson", "traces/*.ndjson", "*.log", "logs/*.log", "*.jsonl", "*/*.log")


@dataclass(frozen=True, slots=True)
class RawLog:
    """The records of a run's logs, before `where` and `convert`. Each has the fields of its place, such as `$file`.

    Attributes:
        log: The section with which the files were read.
        skipped: The number of lines that are no records, by a label in parentheses.
    """

    log: Log
    files: Sequence[LogFile]
    records: Sequence[Record]
    skipped: Mapping[str, int]


def read_raw(paths: Sequence[Path], log: Log, *, has_history: bool) -> RawLog:
    """Read log files, or folders of them, as `log` describes them. Raises CannotCheck if a line does not fit."""
    files = log_files([folder_of_logs(path, log.files) for path in paths], log, has_history=has_history)
    reader, records = LogReader(log), list[Record]()
    for file in files:
        for part in file.parts:
            place = file.fields() | {"$path": str(part)}
            records += (record | place | {"$line": line} for line, record in reader.records(part))
    return RawLog(log, files, records, +reader.ignored)


def read_unknown(paths: Sequence[Path], settings: Sequence[str]) -> RawLog:
    """Read logs that have no manifest yet. Each of `settings` is a key of [log], such as `log.format=logfmt`.

    Unless the settings say otherwise, a folder's logs are found by their usual names, and plain text is counted.

    Raises:
        CannotCheck: A setting is invalid, a line does not fit, or there is no record.
    """
    given = dict(map(_setting, settings))
    try:
        log = msgspec.convert({"files": _usual_files(paths), "skip_text": True} | given, Log).with_defaults()
    except msgspec.ValidationError as error:
        raise CannotCheck(f"--set: {error}; docs/reference/manifests.md#reading-logs has the keys of [log]") from error
    if error_text := "log.convert: needs a manifest; see --manifest" if log.convert else next(log.errors(), None):
        raise CannotCheck(f"--set {error_text}")
    try:
        raw = read_raw(paths, log, has_history=True)
    except CannotCheck as error:
        raise CannotCheck(f"{error}\nWithout a manifest, give a key of [log] as --set log.KEY=VALUE") from error
    if not raw.records:
        raise CannotCheck(
            f"{paths[0]}: no line is a record in the format {log.format}; give another with --set log.format=FORMAT, "
            "such as logfmt or text"
        )
    return RawLog(replace(log, skip_text=TEXT in raw.skipped), raw.files, raw.records, raw.skipped)


def _setting(option: str) -> tuple[str, object]:
    """Return the key and the value of `log.KEY=VALUE`. A value that is not TOML is a string."""
    key, equals, text = map(str.strip, option.partition("="))
    if not (equals and key.startswith("log.")):
        raise CannotCheck(f"--set {option!r}: write log.KEY=VALUE, such as log.format=logfmt")
    with suppress(tomllib.TOMLDecodeError):
        return key.removeprefix("log."), tomllib.loads(f"value = {text}")["value"]
    return key.removeprefix("log."), text


def _usual_files(paths: Sequence[Path]) -> str:
    """Return the first usual pattern that matches a log in one of the folders, or else the default."""
    found = (each for each in _USUAL_FILES for path in paths if set(path.glob(each)) - {path / HISTORY_FILE})
    return next(found, Log().files)
