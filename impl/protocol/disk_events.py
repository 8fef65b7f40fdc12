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
    """A node begins a hand-over by copying the rows of some slots from its disk `source` to its disk `target`.

    `disks` lists the node's disks that are in service.
    """

    source: int
    target: int
    disks: tuple[int, ...]


class ServeStep(_OfHandover, frozen=True, kw_only=True):
    """A disk has committed a register step in a slot that is being handed over to another disk, or just was.

    Only the first of several consecutive steps is traced.
    """

    on_disk: int


class PauseSteps(_OfHandover, frozen=True, kw_only=True):
    """A node has paused the steps of the slots that it hands over, and the target disk's copy is up to date.

    `source_rows` and `target_rows` are digests of each database's rows in those slots. Both are empty if a row of
    either database is corrupt.
    """

    source_rows: str
    target_rows: str


class FlipOwner(_OfHandover, frozen=True, kw_only=True):
    """The first disk has stored a disk table that assigns the slots of a hand-over to the target disk."""

    on_disk: int


class WriteTable(_OfHandover, frozen=True, kw_only=True):
    """Another disk has stored the disk table that assigns the slots of a hand-over to the target disk."""

    on_disk: int


class PurgeRows(_OfHandover, frozen=True, kw_only=True):
    """A disk begins to delete its rows of the slots of a hand-over.

    `failed` lists the disks whose databases are out of service.
    """

    on_disk: int
    failed: tuple[int, ...]


class OpenDisks(_OfHandover, frozen=True, kw_only=True):
    """A node has restarted, and routes the slots of its last hand-over to the disk `owner`.

    `found` has a pair for each disk that is neither missing nor excluded: the disk's number, and the owner of the slots
    according to that disk's copy of the disk table.
    """

    found: tuple[tuple[int, int], ...]
    owner: int


DiskEvent = CopyRows | ServeStep | PauseSteps | FlipOwner | WriteTable | PurgeRows | OpenDisks
