"""The files of parts or of shards, by slot and name, for `parts.py`. All methods block, and raise OSError.

Here each slot has one directory. `multidisk/files.py` has the same for files that move between disks, or have copies.
"""

from collections.abc import Callable, Sequence
from pathlib import Path

from impl.base.environment import Disk
from impl.storage.layout import PartLayout

Fits = Callable[[bytes], bool]
"""Is this the right content for the file?"""


class SlotFiles:
    """The files in the directories of `layout`. Methods without a docstring do as those of `Disk`."""

    def __init__(self, layout: PartLayout, disk: Disk, has_free_space: Callable[[int], bool] = lambda _: True) -> None:
        self._layout = layout
        self._disk = disk
        self._has_free_space = has_free_space

    def directory(self, slot: int) -> Path:
        """Where the files of a slot most likely are. It does not block."""
        return self._layout.parts(slot)

    def has_free_space(self, slot: int) -> bool:
        """May files of this slot be stored?"""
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
        """If a file should have several copies, verify them, and write those that are missing or corrupt."""

    def quarantine(self, slot: int, name: str, fits: Fits) -> bytes | None:
        """Move a file aside that was read corrupt. If it turns out to be intact by now, returns its content instead."""
        return self._quarantine(self._layout.parts(slot) / name, self._layout.corrupt(slot, name), fits)

    def _quarantine(self, file: Path, quarantined: Path, fits: Fits) -> bytes | None:
        self._disk.move(file, quarantined)
        if not fits(self._disk.read(quarantined)):
            return None
        self._disk.move(quarantined, file)  # it was stored again since it was read
        return self._disk.read(file)
