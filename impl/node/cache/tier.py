"""The archive as a tier of this cluster's storage."""

from dataclasses import dataclass

from impl.archive.interface import Archive
from impl.config.tiers import ArchiveSettings


@dataclass(frozen=True)
class Tier:
    """An archive, and the settings that say which paths go there, how soon, and under which keys."""

    archive: Archive
    settings: ArchiveSettings
