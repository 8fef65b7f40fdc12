"""The model's state of block volumes. The server's journal, extents and maps are not modelled."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from tracegen.amberio.model.steps import Document

SECTOR_BYTES: Final = 512
Image = Mapping[int, bytes]
"""The content of a volume: each allocated sector, by its byte offset. All other sectors are zeros."""


class VolumeSnapshot(NamedTuple):
    """A snapshot of a block volume: the `fields` that GetSnapshot returns, and its content."""

    fields: Document
    image: Image


@dataclass(frozen=True)
class BlockVolume:
    """The model's state of a block volume.

    Attributes:
        fields: The volume's properties, as GetVolume returns them.
        shared: The byte offsets of the sectors that the volume still shares with the snapshot from which it was cloned
            or rolled back.
    """

    fields: Document
    image: Image = field(repr=False)
    shared: frozenset[int]
    snapshots: Mapping[str, VolumeSnapshot] = field(default_factory=dict, repr=False)
    may_be_attached: bool = False
    has_checkpoint: bool = True
    """Whether the volume's last checkpoint is known to include all writes."""
    was_written: bool = False
