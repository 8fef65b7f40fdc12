"""The reports of the log tier, as the admin API returns them."""

import msgspec


class LogStatus(msgspec.Struct, frozen=True):
    """The watermarks of log and origin, and one node's position. Reads are possible from `floor` to `last`."""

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
    """Without `problems`, the state at every sequence number from `floor` to `last` can be restored."""

    floor: int
    hwm: int
    last: int
    runs: int
    read_bytes: int
    problems: list[str]


class Restored(msgspec.Struct):
    """What a page of a restore did, or would do. `locked` are the paths that were left because of an object lock."""

    restored: int = 0
    deleted: int = 0
    unchanged: int = 0
    locked: list[str] = []
    next_after: str | None = None


class Rehydrated(msgspec.Struct, frozen=True):
    """A page of objects that is now in the hot tier; `size_bytes` had to be fetched."""

    objects: int
    size_bytes: int
    next_after: str | None
