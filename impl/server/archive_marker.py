"""Keeps a node from starting without its archive once that may hold the only copy of some bodies.

Without the archive, reads of such objects would fail. Worse, a new version of one would not bring the old body back
first, and would replace it in the archive when that is configured again.
"""

from contextlib import suppress

from impl.background import Job
from impl.config.cluster import NodeSettings
from impl.config.settings import Settings
from impl.environment import RealDisk
from impl.errors import ConfigError
from impl.storage.layout import NEEDS_ARCHIVE


class ArchiveMarker(Job):
    """Keeps a node from starting without its archive once that may hold the only copy of some bodies.

    Without the archive, reads of such objects would fail. Worse, a new version of one would not bring the old body back
    first, and would replace it in the archive when that is configured again. Raises ConfigError.
    """

    def __init__(self, settings: Settings, me: NodeSettings) -> None:
        self._settings = settings
        self._files = [disk.path / NEEDS_ARCHIVE for disk in me.disks]
        if settings.archive.kind == "none" and (found := [str(file) for file in self._files if file.exists()]):
            raise ConfigError(
                "no archive is configured, but this node has run with eviction or init_scan, so one may have the only "
                "copy of some bodies: put the section `archive` back (with `mode: none`, no new objects go there); or, "
                f"if you need none of those bodies, remove {' and '.join(found)}"
            )

    def start(self) -> None:
        """Mark the disks of a node that may evict or import. A full or failed one is tried again at the next start."""
        archive = self._settings.archive
        if archive.kind != "none" and (archive.evict_above_bytes or self._settings.init_scan.enabled):
            for file in self._files:
                with suppress(OSError):
                    if not file.exists():
                        RealDisk().write_durably(file, [b"Some bodies of this node may be in the archive only.\n"])
