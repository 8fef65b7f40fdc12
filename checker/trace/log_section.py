"""A manifest's [log] section, which says in which form a system writes its logs."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final, Literal

import msgspec

from checker.operations import HISTORY_FILE
from checker.trace import otlp
from checker.trace.mapping import Where, listed

_OF_HISTORY: Final = {"files": HISTORY_FILE, "event": "function", "node": "client"}


class Log(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A manifest's [log] section, which describes logs that are not in the checker's own trace format.

    `files` is a glob pattern relative to the run. If `rotated` is true, each log's rotated and compressed parts are
    read with it, oldest first. `prefix` names the tool that has put its own prefix before each line.

    In the format "text", the named groups of the first `pattern` that matches a whole line are the record's fields. A
    table of patterns also gives each record its name. In "text" and "logfmt", a value that is spelled as a number or a
    Boolean becomes one, unless `strings` lists its field. `time_format` maps fields to their formats for `strptime`.

    The format "history" is that of a clients' history. Its records are the operations that may have taken effect.

    A line that is no record is an error, with three exceptions. `skip_text` leaves out the lines that do not resemble
    a record. `skip_lines` leaves out those in which one of its regular expressions is found. `skip_truncated` leaves
    out the JSON records that a killed process did not finish.

    `where` selects the records to use. `convert` names a Python file, relative to the manifest, whose function
    `convert(records)` turns them into events.

    `event`, `node`, `id` and `cause` are dotted paths within a record, or reserved paths such as `$file`. The value at
    `cause` is the id of another record, or a list of such ids. If `node` is "", or a log that is not OTLP has none, all
    events belong to one node.

    `tla` lists the paths of strings that are values written in TLA+, such as "<<1, {2}>>". In these paths, `*` stands
    for any text, so that `writes.*.value` applies to every member of `writes`.
    """

    format: Literal["ndjson", "otlp", "logfmt", "text", "history"] = "ndjson"
    files: str = "*.ndjson"
    rotated: bool = False
    prefix: Literal["compose", "kubectl", "journald"] | None = None
    pattern: str | tuple[str, ...] | dict[str, str | tuple[str, ...]] = ()
    strings: tuple[str, ...] = ()
    time_format: dict[str, str] = {}
    skip_text: bool = False
    skip_lines: tuple[str, ...] = ()
    skip_truncated: bool = False
    where: Where = {}
    convert: str | None = None
    event: str | None = None
    node: str | None = None
    id: str | None = None
    cause: str | None = None
    tla: tuple[str, ...] = ()

    @property
    def is_json(self) -> bool:
        """Whether the records are JSON objects."""
        return self.format in ("ndjson", "otlp", "history")

    def patterns(self) -> list[tuple[str | None, str]]:
        """Return the regular expressions of `pattern` in order, each after the name that it gives a record, if any."""
        if isinstance(self.pattern, dict):
            return [(name, each) for name, patterns in self.pattern.items() for each in listed(patterns)]
        return [(None, each) for each in listed(self.pattern)]

    def with_defaults(self) -> "Log":
        """Return this section with the paths that its format implies, where it gives none."""
        paths = {"otlp": otlp.PATHS, "history": _OF_HISTORY}.get(self.format, {})
        unset = {key: path for key, path in paths.items() if getattr(self, key) == getattr(Log(), key)}
        return msgspec.structs.replace(self, **unset)

    def errors(self) -> Iterator[str]:
        """Yield a message for each value that is invalid, or that conflicts with another."""
        if self.cause and not self.id:
            yield "log.cause: needs log.id, the field that causes refer to"
        if not self.files.strip("./") or re.search(r"^/|[^/]\*\*|\*\*[^/]", self.files):
            yield f'log.files is {self.files!r}; give a pattern relative to the run, such as "*.ndjson"'
        if self.convert is not None and not self.convert.endswith(".py"):
            yield f'log.convert is {self.convert!r}; name a Python file, such as "convert.py"'
        if self.format == "history" and (self.prefix or self.rotated or self.skip_text or self.skip_lines):
            yield "log: a history is read whole, so remove prefix, rotated, skip_text and skip_lines"
        if self.pattern and self.format != "text":
            yield 'log.pattern: needs format = "text"'
        if self.strings and self.is_json:
            yield 'log.strings: needs format = "text" or "logfmt"'
        if self.skip_truncated and not self.is_json:
            yield "log.skip_truncated: only a JSON record shows that it is truncated; use log.skip_lines"
        yield from self._expression_errors()
        for name, form in self.time_format.items():
            try:
                datetime.strptime(datetime(2000, 1, 1, tzinfo=UTC).strftime(form), form)
            except (ValueError, re.error) as error:
                yield f"log.time_format.{name}: is no format of Python's strptime: {error}"

    def _expression_errors(self) -> Iterator[str]:
        skipped: list[tuple[str | None, str]] = [("", each) for each in self.skip_lines]
        for key, expressions in {"pattern": self.patterns(), "skip_lines": skipped}.items():
            for name, expression in expressions:
                try:
                    groups = re.compile(expression).groupindex
                except (re.error, OverflowError, RecursionError) as error:
                    yield f"log.{key}: {expression!r} is no regular expression of Python: {error}"
                    continue
                if name is None and not groups:
                    yield f"log.pattern: {expression!r} has no named group, such as (?P<event>\\w+)"
