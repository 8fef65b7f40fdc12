"""The trace events of hand-overs between the disks of a node, named after the actions of Handover.tla.

They are written only if all paths are traced. Disks are given by their numbers. See events.py for the format.
"""

from typing import Annotated, ClassVar

import msgspec
from msgspec import Meta


class _OfHandover(msgspec.Struct, frozen=True, tag=True, tag_field="event", kw_only=True):
    is_durable: ClassVar[bool] = False
    cause: tuple[str, ...] = ()
    handover: Annotated[str, Meta(description="identifies one attempt to move some slots to another disk")]


class CopyRows(_OfHandover, frozen=True, kw_only=True):
    """A node begins to copy the rows of some slots to another of its `disks`, which are those in service."""

    source: int
    target: int
    disks: tuple[int, ...]


class ServeStep(_OfHandover, frozen=True, kw_only=True):
    """A disk has committed a step in one of these slots. Of consecutive steps, only the first is traced."""

    on_disk: int


class PauseSteps(_OfHandover, frozen=True, kw_only=True):
    """The steps of the slots are held back, and the copy is up to date.

    `source_rows` and `target_rows` are digests of what each database has in the slots. Both are empty if a row of
    either database is corrupt.
    """

    source_rows: str
    target_rows: str


class FlipOwner(_OfHandover, frozen=True, kw_only=True):
    """A disk is the first to have a disk table that gives the slots to the target."""

    on_disk: int


class WriteTable(_OfHandover, frozen=True, kw_only=True):
    """A further disk has that table."""

    on_disk: int


class PurgeRows(_OfHandover, frozen=True, kw_only=True):
    """A disk begins to delete its rows of the slots. `failed` are the disks whose databases are out of service."""

    on_disk: int
    failed: tuple[int, ...]


class OpenDisks(_OfHandover, frozen=True, kw_only=True):
    """A node has restarted, and routes the slots of its last hand-over to the disk `owner`.

    `found` has a pair for each disk that is neither missing nor excluded: its number, and the owner by its own table.
    """

    found: tuple[tuple[int, int], ...]
    owner: int


DiskEvent = CopyRows | ServeStep | PauseSteps | FlipOwner | WriteTable | PurgeRows | OpenDisks
