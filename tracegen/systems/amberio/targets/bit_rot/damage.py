"""The pages of a database by kind, how one is damaged, and what that may cost (docs/internals/bit-rot.md)."""

import math
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, Final, Literal, get_args

import apsw

from impl.storage.sqlite.pages import PAGE_BYTES

How = Literal["a flipped bit", "zeros", "noise"]
ROWS: Final = "registers"


@dataclass(frozen=True)
class Page:
    """`number` counts from 1. If it rots, `lost_max` registers may be lost; None means that the whole disk may be."""

    number: int
    kind: str
    lost_max: float | None


@dataclass(frozen=True)
class Damage:
    """A page that gets `content` instead of its own."""

    page: Page
    how: How
    content: bytes

    def __str__(self) -> str:
        return f"{self.how} in page {self.page.number} ({self.page.kind})"

    def inflict(self, file: Path) -> None:
        with file.open("r+b") as opened:
            opened.seek((self.page.number - 1) * PAGE_BYTES)
            opened.write(self.content)

    def is_left_in(self, file: Path) -> bool:
        return _content(file, self.page) == self.content


def damages(file: Path, rng: Random) -> Iterator[Damage]:
    """One for each kind of page in this database, and one of each sort for the pages that hold rows."""
    by_kind: dict[str, list[Page]] = {}
    for page in _pages(file):
        by_kind.setdefault(page.kind, []).append(page)
    for pages in by_kind.values():
        for how in get_args(How) if pages[0].lost_max else [rng.choice(get_args(How))]:
            page = rng.choice(pages)
            damage = Damage(page, how, _damaged(_content(file, page), how, rng))
            if not damage.is_left_in(file):  # a free page may hold zeros already
                yield damage


def _pages(file: Path) -> Iterator[Page]:
    with closing(apsw.Connection(str(file))) as connection:
        indexes = connection.execute("SELECT name FROM pragma_index_list(?)", (ROWS,)).fetchall()
        used: list[Any] = connection.execute("SELECT pageno, name, pagetype, ncell FROM dbstat").fetchall()
        count = connection.pragma("page_count")
    for number, name, level, cells in used:
        lost_max: float | None = 0 if (name,) in indexes else None
        if name == ROWS:
            lost_max = {"leaf": cells, "overflow": 1, "internal": math.inf}[level]
        yield Page(number, f"{level} of {name}", lost_max)
    for number in sorted(set(range(1, count + 1)) - {number for number, *_ in used}):
        yield Page(number, "free", 0)


def _content(file: Path, page: Page) -> bytes:
    with file.open("rb") as opened:
        opened.seek((page.number - 1) * PAGE_BYTES)
        return opened.read(PAGE_BYTES)


def _damaged(content: bytes, how: How, rng: Random) -> bytes:
    if how == "a flipped bit":
        return (int.from_bytes(content) ^ 1 << rng.randrange(8 * PAGE_BYTES)).to_bytes(PAGE_BYTES)
    return bytes(PAGE_BYTES) if how == "zeros" else rng.randbytes(PAGE_BYTES)
