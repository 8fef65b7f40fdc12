"""Reads the records of log files, in the form that a manifest's [log] states.

No form is guessed. A line that does not fit is an error, which names the key that would read it. Every line that is
left out is counted, and a line that resembles a record is never left out as text.
"""

import math
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice, pairwise
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.operations import history_lines, parse_history
from checker.support.text import read_lines, require_shallow
from checker.trace import otlp
from checker.trace.log_formats import Json, Logfmt, Record, Times, after_truncation, format_of
from checker.trace.log_prefixes import PREFIXES
from checker.trace.log_section import Log

SAMPLED_LINES: Final = 100
TEXT: Final = "(text)"
"""The label under which the lines that `log.skip_text` leaves out are counted."""
_COLOUR: Final = re.compile(r"\x1b\[[\d;]*+m")
_SYSLOG_TIME: Final = "%b %d %H:%M:%S.%f"


def read_log(paths: Iterable[Path], log: Log) -> Iterator[tuple[Path, int, Record]]:
    """Yield the file, the line's number and the record for each record in the files, before `where` and `convert`.

    Use a `LogReader` to learn also which lines were left out. Raises CannotCheck if a line does not fit `log`.
    """
    reader = LogReader(log)
    return ((path, line, record) for path in paths for line, record in reader.records(path))


def first_records(path: Path, log: Log) -> Iterator[Record]:
    """Yield the records in the first few lines of any file, as far as it is a log."""
    if path.is_file():
        with suppress(CannotCheck):
            yield from (record for _, record in LogReader(log).records(path, SAMPLED_LINES))


class LogReader:
    """A reader of the log files of one run. `names` has the names of the records that are events, if they are known.

    Attributes:
        ignored: The number of lines that were left out, by a label in parentheses.
        notes: A sentence for the verdict about each line that is, or may be, truncated.
    """

    def __init__(self, log: Log, names: Collection[str] = ()) -> None:
        self.ignored: Counter[str] = Counter()
        self.notes: list[str] = []
        self._log, self._format = log, format_of(log, names)
        self._prefix = PREFIXES[log.prefix] if log.prefix else None
        self._skipped = [re.compile(each) for each in log.skip_lines]
        self._times = {name: Times(form) for name, form in log.time_format.items()}
        self._syslog_times = Times(_SYSLOG_TIME)

    def records(self, path: Path, lines_max: int | None = None) -> Iterator[tuple[int, Record]]:
        """Yield each record of a file with the number of its line. Raises CannotCheck if a line does not fit."""
        if self._log.format == "history":
            yield from self._operations(path)
            return
        is_plain = self._log.format == "ndjson" and not (self._prefix or self._skipped or self._times)
        parse = self._format.parse
        for number, (line, following) in enumerate(pairwise(chain(islice(read_lines(path), lines_max), [None])), 1):
            if not line or line.isspace():
                continue
            if is_plain and line[0] == "{":  # the common case, kept fast
                require_shallow(line, path, number)
                try:
                    yield number, parse(line)
                    continue
                except ValueError:
                    pass
            try:
                for record in self._records_in(line, path, number, is_last=following is None):
                    yield number, record
            except ValueError as error:
                raise CannotCheck(f"{path}:{number}: {error}") from error

    def _operations(self, path: Path) -> Iterator[tuple[int, Record]]:
        """Yield the operations that may have taken effect. One whose outcome is unknown has no end and no result."""
        numbers: dict[int | str, int] = {}
        for each in parse_history(history_lines(path, math.inf), path, numbers).operations:
            record: Record = {
                "client": each.client,
                "function": each.function,
                "invoke_us": each.invoke_us,
                "return_us": None,
            }
            record |= {"argument": each.argument} | ({"key": each.key} if each.key else {})
            if each.outcome == "failed":
                self.ignored["(failed)"] += 1
            elif each.outcome == "unknown":
                yield numbers[each.id], record
            elif each.return_us is None:
                raise CannotCheck(f"{path}:{numbers[each.id]}: the outcome is ok, but there is no return_us")
            else:
                yield numbers[each.id], record | {"return_us": each.return_us, "result": each.result}

    def _records_in(self, line: str, path: Path, number: int, is_last: bool) -> Iterator[Record]:
        """Yield the records of a line. `is_last` says that no line feed follows. Raises ValueError if it is refused."""
        log, prefix = self._log, self._prefix
        if any(each.search(line) for each in self._skipped):
            self.ignored["(log.skip_lines)"] += 1
            return
        fields: Record = {}
        if prefix:
            if prefix.loss and prefix.loss.search(line):
                raise ValueError(f"{log.prefix} has dropped a part of the log here; record it again: {line[:160]!r}")
            if (start := prefix.start.match(line)) is None:
                self._skip_unprefixed(line)
                return
            fields, line = self._fields_of(start), line[start.end() :]
        if log.is_json:
            require_shallow(line, path, number)
        else:
            line = _COLOUR.sub("", line)
        if not line or line.isspace():
            return
        for parsed in self._parsed(line, path, number, is_last):
            try:
                records = list(otlp.spans(parsed)) if log.format == "otlp" else [parsed]
            except ValueError as error:
                raise ValueError(f"is not otlp ({error}): {line[:80]!r}") from error
            for record in records:
                self._rewrite_times(record)
                yield record | fields

    def _parsed(self, line: str, path: Path, number: int, is_last: bool) -> list[Record]:
        """Return the records that a line without its prefix has, or none if the line may be left out."""
        log, place = self._log, f"{path}:{number}"
        try:
            if line.endswith("\0"):
                raise ValueError("it ends in the middle of a character")
            record = self._format.parse(line)
        except ValueError as error:
            reason = str(error)
        else:
            if is_last and not log.is_json:
                self.notes.append(f"{place}: the last line has no line feed, so it may be truncated; read as it is")
            return [record]
        if is_last and self._format.is_truncated(line):
            self.notes.append(f"{place}: the last line is truncated, as a killed process leaves it; left out")
            return []
        if log.skip_truncated and (records := after_truncation(line)) is not None:
            if len(records) < 2:
                self.ignored["(truncated)"] += 1
                self.notes.append(f"{place}: a record is truncated, as a killed process leaves it; left out")
            for each in records:
                require_shallow(each, path, number)
            return list(map(self._format.parse, records))
        if log.skip_text and self._is_text(line):
            self.ignored[TEXT] += 1
            return []
        form = "a record" if log.format == "text" else log.format
        raise ValueError(f"is not {form} ({reason}): {line[:80]!r}; {self._advice(line)}")

    def _skip_unprefixed(self, line: str) -> None:
        """Count a line that lacks the prefix. Raises ValueError unless it is the tool's own, or plain text."""
        assert self._prefix is not None
        is_text = self._is_text(line)
        if self._prefix.own.match(line) and not Json().resembles(line):
            self.ignored[f"({self._log.prefix})"] += 1
        elif self._log.skip_text and is_text:
            self.ignored[TEXT] += 1
        else:
            other = _prefix_of(line)
            advice = f'set log.prefix = "{other}"' if other else "correct log.prefix"
            advice += ", or set log.skip_text = true" if is_text else ", or match the line in log.skip_lines"
            raise ValueError(f"lacks the prefix of {self._log.prefix}: {line[:80]!r}; {advice}")

    def _is_text(self, line: str) -> bool:
        """Return whether a line resembles no record, not even behind a prefix, which an anchored pattern would miss."""
        rests = (line[start.end() :] for each in PREFIXES.values() if (start := each.start.match(line)))
        return not any(map(self._format.resembles, (line, *rests)))

    def _fields_of(self, start: re.Match[str]) -> Record:
        fields = {f"${name}": text for name, text in start.groupdict().items() if text is not None}
        if (time := fields.get("$time")) and time[0].isalpha():
            try:
                fields["$time"] = self._syslog_times.rewritten(time if "." in time else f"{time}.0")
            except ValueError as error:
                raise ValueError(f"{error}, as `journalctl --output short-iso-precise` does") from error
        return fields

    def _rewrite_times(self, record: Record) -> None:
        for name in self._times.keys() & record.keys():
            try:
                record[name] = self._times[name].rewritten(str(record[name]))
            except ValueError as error:
                raise ValueError(f"{str(error)[:200]}; see log.time_format.{name}") from error

    def _advice(self, line: str) -> str:
        """Return what to do about a line that is no record of the stated format."""
        log = self._log
        if not log.prefix and (prefix := _prefix_of(line)):
            rest = PREFIXES[prefix].start.sub("", line, count=1)
            if self._format.resembles(rest) or _format_of(rest) or prefix != "kubectl":  # any program logs a time
                return f'the line has the prefix of {prefix}, so set log.prefix = "{prefix}"'
        if (other := _format_of(line)) and other != log.format and not (log.is_json and other == "ndjson"):
            return f'if all records are like this one, set log.format = "{other}"'
        if log.is_json and after_truncation(line) is not None:
            return "if a killed process left this record unfinished, set log.skip_truncated = true"
        if not self._is_text(line):
            correct = "correct log.pattern" if log.format == "text" else "repair the log"
            return f"it may hold a record, so it is not plain text; {correct}, or match the line in log.skip_lines"
        records = "correct log.pattern" if log.format == "text" else 'set log.format = "text" and log.pattern'
        return f"set log.skip_text = true to leave out such lines, or {records} to read them"


def _prefix_of(line: str) -> str | None:
    """Return the name of the tool whose prefix a line has, or that has written it. Only messages use this."""
    tools = ("journald", "compose", "kubectl")  # the time of journald would pass for that of kubectl
    return next((name for name in tools if PREFIXES[name].start.match(line) or PREFIXES[name].own.match(line)), None)


def _format_of(line: str) -> str | None:
    """Return the format in which a line is a record, if there is one. Only messages use this."""
    for name, parse in {"ndjson": Json().parse, "logfmt": Logfmt().parse}.items():
        with suppress(ValueError, RecursionError):
            if parse(line):
                return name
    return None
