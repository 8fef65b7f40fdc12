"""The kinds of stored data. A report of durability has a tally for each, and claims nothing about what it left out."""

from typing import Final, Literal

import msgspec

from impl.base.model import SYSTEM_START, UPLOAD_PARTS_START, UPLOADS_START, VOLUMES_START, object_of

DataKind = Literal["objects", "shards", "origin", "uploads", "volumes", "system", "log", "keys"]
KINDS: Final[dict[DataKind, str]] = {
    "objects": "heads, and the inline and replicated bodies of all versions",
    "shards": "erasure-coded bodies",
    "origin": "copies in the origin, with evicted and imported bodies",
    "uploads": "unfinished multipart uploads, and their parts",
    "volumes": "journals, maps and extents of volumes",
    "system": "buckets, identities, catalogs, shares and outboxes",
    "log": "logged buckets: the log, and its runs in the origin",
    "keys": "keys that decrypt objects and credentials, except those of SSE-C",
}
NOTES_MAX: Final = 20


class KindTotals(msgspec.Struct):
    """Of the `total` items of a kind, `damaged` ones lack a copy, and `unchecked` ones could not be read.

    `notes` explain the first of these.
    """

    total: int = 0
    damaged: int = 0
    unchecked: int = 0
    notes: list[str] = []

    def add(self, *, is_damaged: bool = False, is_unchecked: bool = False, note: str = "") -> None:
        """Count one item."""
        self.total += 1
        self.damaged += is_damaged
        self.unchecked += is_unchecked
        if note and len(self.notes) < NOTES_MAX:
            self.notes.append(note)


TotalsByKind = dict[DataKind, KindTotals]


def kind_of(path: str) -> DataKind:
    """The kind of a register."""
    if path.startswith((UPLOADS_START, UPLOAD_PARTS_START)):
        return "uploads"
    if path.startswith(VOLUMES_START):
        return "volumes"
    return "system" if object_of(path).startswith(SYSTEM_START) else "objects"
