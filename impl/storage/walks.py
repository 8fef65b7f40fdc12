"""Pages for background tasks that walk over all registers of a disk, from the rows of any engine. For threads only."""

from collections.abc import Collection, Sequence

import msgspec

from impl.model import Head, Register
from impl.storage.engine import CorruptRow, CorruptRows, Loaded, View


class Checked(msgspec.Struct, frozen=True):
    """The result of checking some rows: those that are intact, those that have rotted, and where to continue."""

    intact: list[Loaded]
    corrupt: list[CorruptRow]
    next_after: str | None

    @property
    def rows(self) -> int:
        return len(self.intact) + len(self.corrupt)

    @property
    def size_bytes(self) -> int:
        return sum(row.size_bytes for row in self.intact)


def together(pages: Sequence[Checked]) -> Checked:
    """The pages of several disks as one, which continues where the first of them ends."""
    return Checked(
        [row for page in pages for row in page.intact],
        [row for page in pages for row in page.corrupt],
        min((page.next_after for page in pages if page.next_after is not None), default=None),
    )


class WithParts(msgspec.Struct, frozen=True):
    """A page of registers whose heads name parts, each with path and slot, without body; and the rows that have rotted.

    Those may name parts, too. `next_after` is the path to continue after, None at the end.
    """

    registers: list[tuple[str, int, Register]]
    corrupt: list[CorruptRow]
    next_after: str | None


def known_page(view: View, slots: Collection[int], after: str | None, limit: int) -> tuple[list[str], str | None]:
    """The paths in these slots that have a row, among the next `limit` registers of all slots; and where to continue.

    Raises CorruptRows, as the caller takes a path that is left out for one that never existed.
    """
    wanted = frozenset(slots)
    loaded, corrupt, next_after = _split(view.page(after or "", limit, with_bodies=False), limit)
    if corrupt:
        raise CorruptRows(corrupt)
    return [row.path for row in loaded if row.slot in wanted], next_after


def registers_with_parts(view: View, after: str, limit: int) -> WithParts:
    """Among the next `limit` registers after a path, those whose head names parts."""
    loaded, corrupt, next_after = _split(view.page(after, limit, with_bodies=False), limit)
    found = [(row.path, row.slot, row.register) for row in loaded if _names_parts(row.register.head)]
    return WithParts(found, corrupt, next_after)


def check_page(view: View, after: str, limit: int) -> Checked:
    """Verify the checksums of the next `limit` rows after a path."""
    return Checked(*_split(view.page(after, limit, with_bodies=True), limit))


def tombstones(view: View, after: str, limit: int) -> Checked:
    """The next `limit` tombstones after a path."""
    return Checked(*_split(view.tombstones(after, limit), limit))


def _names_parts(head: Head | None) -> bool:
    return head is not None and (bool(head.parts) or any(version.parts for version in head.older))


def _split(rows: Sequence[Loaded | CorruptRow], limit: int) -> tuple[list[Loaded], list[CorruptRow], str | None]:
    loaded = [row for row in rows if isinstance(row, Loaded)]
    corrupt = [row for row in rows if isinstance(row, CorruptRow)]
    return loaded, corrupt, rows[-1].path if len(rows) == limit else None
