"""The section `audit` of the configuration."""

from pathlib import Path

import msgspec

from impl.config.section import Section


class AuditSettings(msgspec.Struct, frozen=True):
    """A node keeps `events_max` events of each kind, by default on its first disk.

    `objects`: record writes and deletes of objects, too.
    """

    objects: bool = False
    events_max: int = 100_000
    directory: Path | None = None


def read_audit(section: Section) -> AuditSettings:
    """Read the section `audit`."""
    events_max = section.integer("events_max", AuditSettings().events_max, low=10, high=1_000_000)
    return AuditSettings(section.boolean("objects", False), events_max, section.path("directory", ""))
