"""Keeps a node from starting without its archive once that may hold the only copy of some bodies.

Without the archive, reads of such objects would fail. Worse, a new version of one would not bring the old body back
first, and would replace it in the archive when that is configured again.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

from impl.config.cluster import NodeSettings
from impl.config.settings import Settings
from impl.environment import RealDisk
from impl.errors import ConfigError
from impl.storage.layout import NEEDS_ARCHIVE

_TEXT: Final = b"This node was told to evict or to import, so some bodies may be in the archive only.\n"


def check_archive_marker(settings: Settings, me: NodeSettings) -> None:
    """Raises ConfigError if the node needs an archive, and has none."""
    if settings.archive.kind == "none" and (found := [str(file) for file in _markers(me) if file.exists()]):
        raise ConfigError(
            "no archive is configured, but this node has run with eviction or init_scan, so one may have the only copy "
            "of some bodies: put the section `archive` back (with `mode: none`, no new objects go there); or, if you "
            f"need none of those bodies, remove {' and '.join(found)}"
        )


def write_archive_marker(settings: Settings, me: NodeSettings) -> None:
    """Mark the disks of a node that may evict or import. One that is full or has failed is tried at the next start."""
    if settings.archive.kind != "none" and (settings.archive.evict_above_bytes or settings.init_scan.enabled):
        for file in _markers(me):
            with suppress(OSError):
                if not file.exists():
                    RealDisk().write_durably(file, [_TEXT])


def _markers(me: NodeSettings) -> list[Path]:
    return [disk.path / NEEDS_ARCHIVE for disk in me.disks]
