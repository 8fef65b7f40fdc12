"""The kinds of stored data. A report of durability has a tally for each, and claims nothing about what it left out."""

from typing import Final, Literal

import msgspec

from impl.base.model import SYSTEM_START, UPLOAD_PARTS_START, UPLOADS_START, VOLUMES_START, object_of

DataKind = Literal["objects", "shards", "origin", "uploads", "volumes", "tables", "system", "log", "keys"]
KINDS: Final[dict[DataKind, str]] = {
    "objects": "heads, and the inline and replicated bodies of all versions",
    "shards": "erasure-coded bodies",
    "origin": "copies in the origin, with evicted and imported bodies",
    "uploads": "unfinished multipart uploads, and their parts",
    "volumes": "journals, maps and extents of volumes, and their references",
    "tables": "references of tables and views to their files",
    "system": "buckets, identities, catalogs, shares and outboxes",
    "log": "logged buckets: the log, and its runs in the origin",
    "keys": "keys that decrypt objects and credentials, except those of SSE-C",
}
NOTES_MAX: Final = 20


class KindTotals(msgspec.Struct):
    """The result of verifying one kind of stored data.

    Of the `total` items, `damaged` items lack a copy, and `unchecked` items could not be read. `notes` has up to 20
    explanations.
    """

    total: int = 0
    damaged: int = 0
    unchecked: int = 0
    notes: list[str] = []

    def add(self, *, is_damaged: bool = False, is_unchecked: bool = False, note: str = "") -> None:
        """Count one item, and keep its note unless there are NOTES_MAX notes already."""
        self.total += 1
        self.damaged += is_damaged
        self.unchecked += is_unchecked
        if note and len(self.notes) < NOTES_MAX:
            self.notes.append(note)


TotalsByKind = dict[DataKind, KindTotals]


def kind_of(path: str) -> DataKind:
    """Return the kind of data under which a durability report counts the register of a path."""
    if path.startswith((UPLOADS_START, UPLOAD_PARTS_START)):
        return "uploads"
    if path.startswith(VOLUMES_START):
        return "volumes"
    return "system" if object_of(path).startswith(SYSTEM_START) else "objects"
