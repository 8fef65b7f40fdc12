"""The numbers of high-water marks, which distinguish a disk from an old copy of it (impl/storage/marks.py)."""

from typing import Final

WATERMARKS_PER_DISK: Final = 2**40


def first_mark(disk_generation: int) -> int:
    """The mark with which an empty disk begins this life; it is above all marks of earlier ones."""
    return (disk_generation - 1) * WATERMARKS_PER_DISK
