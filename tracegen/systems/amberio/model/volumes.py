"""The state of a block volume. It has no journal, extents or maps."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from tracegen.systems.amberio.model.steps import Document

SECTOR_BYTES: Final = 512
Image = Mapping[int, bytes]
"""The sectors that take space, by their first byte. All others are zeros."""


class VolumeSnapshot(NamedTuple):
    """`fields` are as GetSnapshot returns them."""

    fields: Document
    image: Image


@dataclass(frozen=True)
class BlockVolume:
    """`fields` are as GetVolume returns them. The `shared` sectors are still those of a snapshot that it began as."""

    fields: Document
    image: Image = field(repr=False)
    shared: frozenset[int]
    snapshots: Mapping[str, VolumeSnapshot] = field(default_factory=dict, repr=False)
    may_be_attached: bool = False
    has_checkpoint: bool = True
    """Nothing was written since the last checkpoint."""
    was_written: bool = False
