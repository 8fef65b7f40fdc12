"""File access for `parts.py`, which addresses parts and shards by slot and name.

In this module each slot has one directory. `multidisk/files.py` provides the same interface for files that move between
disks or have several copies.
"""

from collections.abc import Callable, Sequence
from pathlib import Path

from impl.base.environment import Disk
from impl.storage.layout import PartLayout

Fits = Callable[[bytes], bool]
"""A function that returns whether the given bytes are the correct content of a file."""


class SlotFiles:
    """The part or shard files of a node, addressed by slot and name, with one directory for each slot.

    Methods block and may raise OSError. A method without a docstring behaves like the `Disk` method of the same name.
    """

    def __init__(self, layout: PartLayout, disk: Disk, has_free_space: Callable[[int], bool] = lambda _: True) -> None:
        self._layout = layout
        self._disk = disk
        self._has_free_space = has_free_space

    def directory(self, slot: int) -> Path:
        """Return the directory that most likely holds a slot's files, without accessing the disk."""
        return self._layout.parts(slot)

    def has_free_space(self, slot: int) -> bool:
        """Return whether the disk of a slot currently accepts new files."""
        return self._has_free_space(slot)

    def size_bytes(self, slot: int, name: str) -> int | None:
        return self._disk.size_bytes(self._layout.parts(slot) / name)

    def read(self, slot: int, name: str) -> bytes:
        return self._disk.read(self._layout.parts(slot) / name)

    def read_spans(self, slot: int, name: str, spans: Sequence[range]) -> list[bytes]:
        return self._disk.read_spans(self._layout.parts(slot) / name, spans)

    def names(self, slot: int) -> list[str]:
        return self._disk.names(self._layout.parts(slot))

    def keep_names(self, slot: int) -> None:
        self._disk.keep_names(self._layout.parts(slot))

    def write_durably(self, slot: int, name: str, chunks: Sequence[bytes]) -> None:
        self._disk.write_durably(self._layout.parts(slot) / name, chunks)

    def remove(self, slot: int, name: str) -> None:
        self._disk.remove(self._layout.parts(slot) / name)

    def complete(self, slot: int, name: str, fits: Fits) -> None:
        """Verify the copies of a file with `fits`, and rewrite those that are missing or corrupt.

        This base class keeps only one copy of each file, so it does nothing.
        """

    def quarantine(self, slot: int, name: str, fits: Fits) -> bytes | None:
        """Move a file that was found to be corrupt into the directory `corrupt`, and return None.

        If the file now passes `fits`, because it was stored again meanwhile, it is kept and its content is returned.
        """
        return self._quarantine(self._layout.parts(slot) / name, self._layout.corrupt(slot, name), fits)

    def _quarantine(self, file: Path, quarantined: Path, fits: Fits) -> bytes | None:
        self._disk.move(file, quarantined)
        if not fits(self._disk.read(quarantined)):
            return None
        self._disk.move(quarantined, file)  # it was stored again since it was read
        return self._disk.read(file)
