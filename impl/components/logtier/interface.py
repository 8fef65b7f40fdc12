"""The reports of the log tier, as the admin API returns them."""

import msgspec


class LogStatus(msgspec.Struct, frozen=True):
    """The sequence numbers and sizes of the log, of its copy at the origin, and of one node's hot tier.

    The log holds the entries above `trimmed` up to `last`. Entries up to `lwm` may be shipped to the origin, and those
    up to `hwm` have been. The node holds the entries above `purged` up to `applied`. Reads are possible at any sequence
    number from `floor` to `last`.
    """

    node_id: str
    role: str
    term: int
    last: int
    lwm: int
    hwm: int
    trimmed: int
    floor: int
    applied: int
    purged: int
    log_bytes: int
    hot_bytes: int
    origin_bytes: int
    runs: int


class DrillReport(msgspec.Struct, frozen=True):
    """The result of a restore drill, which checks that the origin and the log together have every entry.

    If `problems` is empty, the state at every sequence number from `floor` to `last` can be restored.
    """

    floor: int
    hwm: int
    last: int
    runs: int
    read_bytes: int
    problems: list[str]


class Restored(msgspec.Struct):
    """The result of one page of a restore or of its dry run: the number of keys with each outcome.

    `locked` lists the paths that were skipped because of an object lock. `next_after` is null on the last page.
    """

    restored: int = 0
    deleted: int = 0
    unchanged: int = 0
    locked: list[str] = []
    next_after: str | None = None


class Rehydrated(msgspec.Struct, frozen=True):
    """The result of copying one page of objects from the origin into a node's hot tier.

    `size_bytes` counts only the bytes that had to be fetched. `next_after` is null on the last page.
    """

    objects: int
    size_bytes: int
    next_after: str | None
