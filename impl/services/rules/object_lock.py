"""The documents of object lock, and a bucket's default retention. `impl/protocol/retention.py` enforces locks."""

from calendar import monthrange
from datetime import UTC, datetime
from typing import Literal

from impl.protocol.retention import Hold, Mode
from impl.services.rules.elements import DAY_MS, Element


class DefaultRetention(Element, frozen=True):
    """The retention of new versions that ask for none: for some days, or some calendar years."""

    mode: Mode
    days: int | None = None
    years: int | None = None

    def until_ms(self, from_ms: int) -> int:
        """When a retention that starts at this time ends."""
        start = datetime.fromtimestamp(from_ms // 1000, UTC)
        year = start.year + (self.years or 0)
        end = start.replace(year=year, day=min(start.day, monthrange(year, start.month)[1]))
        return from_ms + ((end - start).days + (self.days or 0)) * DAY_MS


class LockRule(Element, frozen=True):
    """S3's wrapper of the default retention."""

    default_retention: DefaultRetention


class ObjectLockConfiguration(Element, frozen=True):
    """A bucket's versions can be locked. Once it has this, it keeps it, and its versioning."""

    object_lock_enabled: Literal["Enabled"]
    rule: LockRule | None = None


class Retention(Element, frozen=True):
    """The retention of a version; an empty one removes it."""

    mode: Mode | None = None
    retain_until_date: datetime | None = None


class LegalHold(Element, frozen=True):
    """The legal hold of a version."""

    status: Hold
