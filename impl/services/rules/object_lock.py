"""The documents of object lock, and a bucket's default retention. `impl/protocol/retention.py` enforces locks."""

from calendar import monthrange
from datetime import UTC, datetime
from typing import Literal

from impl.protocol.retention import Hold, Mode
from impl.services.rules.elements import DAY_MS, Element


class DefaultRetention(Element, frozen=True):
    """The retention that a bucket gives to new versions which request none, in days or in calendar years."""

    mode: Mode
    days: int | None = None
    years: int | None = None

    def until_ms(self, from_ms: int) -> int:
        """Return the time at which this retention ends if it starts at `from_ms`. Both are milliseconds since 1970."""
        start = datetime.fromtimestamp(from_ms // 1000, UTC)
        year = start.year + (self.years or 0)
        end = start.replace(year=year, day=min(start.day, monthrange(year, start.month)[1]))
        return from_ms + ((end - start).days + (self.days or 0)) * DAY_MS


class LockRule(Element, frozen=True):
    """The `Rule` element of an object lock configuration, which only wraps the default retention."""

    default_retention: DefaultRetention


class ObjectLockConfiguration(Element, frozen=True):
    """The configuration that enables object lock for a bucket, with an optional default retention.

    Once object lock is enabled, neither it nor versioning can be turned off.
    """

    object_lock_enabled: Literal["Enabled"]
    rule: LockRule | None = None


class Retention(Element, frozen=True):
    """The document with a version's retention mode and end date. An empty document removes the retention."""

    mode: Mode | None = None
    retain_until_date: datetime | None = None


class LegalHold(Element, frozen=True):
    """The document that says whether a version's legal hold is on or off."""

    status: Hold
