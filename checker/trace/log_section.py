"""A manifest's [log] section, which says in which form a system writes its logs."""

import re
from collections.abc import Iterator
from typing import Literal

import msgspec

from checker.trace import otlp
from checker.trace.mapping import Where


class Log(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A manifest's [log] section, which describes logs that are not in the checker's own trace format.

    `files` is a glob pattern relative to the run, and `where` selects the records to use. `event`, `node`, `id` and
    `cause` are dotted paths within a record. The value at `cause` is the id of another record, or a list of such ids.
    If `node` is "", or an NDJSON log has none, all events belong to one node.

    `tla` lists the paths of strings that are values written in TLA+, such as "<<1, {2}>>". In these paths, `*` stands
    for any text, so that `writes.*.value` applies to every member of `writes`.
    """

    format: Literal["ndjson", "otlp"] = "ndjson"
    files: str = "*.ndjson"
    where: Where = {}
    event: str | None = None
    node: str | None = None
    id: str | None = None
    cause: str | None = None
    tla: tuple[str, ...] = ()

    def with_defaults(self) -> "Log":
        """Return this section with the paths that its format implies, where it gives none."""
        paths = otlp.PATHS if self.format == "otlp" else {}
        return msgspec.structs.replace(self, **{key: path for key, path in paths.items() if getattr(self, key) is None})

    def errors(self) -> Iterator[str]:
        """Yield a message for each value that is invalid, or that conflicts with another."""
        if self.cause and not self.id:
            yield "log.cause: needs log.id, the field that causes refer to"
        if not self.files.strip("./") or re.search(r"^/|[^/]\*\*|\*\*[^/]", self.files):
            yield f'log.files is {self.files!r}; give a pattern relative to the run, such as "*.ndjson"'
