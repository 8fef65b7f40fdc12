"""Rate limits of keys and accounts on one node: token buckets that hold one second's worth. Pure.

The size of a response is not known beforehand, so bytes are charged afterwards. A large transfer is never refused or
slowed down for its size; it leaves a debt, and further requests are refused until that is paid off.
"""

from collections.abc import Iterable, Mapping
from typing import Annotated

import msgspec

from impl.base.errors import RateLimited

Rate = Annotated[float, msgspec.Meta(gt=0, le=1e15)]


class RateLimit(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What each node admits per second; null for no limit. Bytes are those of bodies, in both directions."""

    requests_per_s: Rate | None = None
    bytes_per_s: Rate | None = None


class RateLimiter:
    """Applies limits, each to a subject: the id of a key, or the name of an account. Times are monotonic."""

    def __init__(self) -> None:
        self.limits: Mapping[str, RateLimit] = {}
        self._buckets: dict[str, tuple[_TokenBucket, _TokenBucket]] = {}

    def replace(self, limits: Mapping[str, RateLimit], now_s: float) -> None:
        """Apply these limits from now on. Those that are unchanged keep their tokens and debts."""
        self._buckets = {
            subject: self._buckets[subject]
            if self.limits.get(subject) == limit
            else (_TokenBucket(limit.requests_per_s, now_s), _TokenBucket(limit.bytes_per_s, now_s))
            for subject, limit in limits.items()
        }
        self.limits = limits

    def admit(self, subjects: Iterable[str], now_s: float) -> None:
        """Count a request against all of its subjects. Raises RateLimited, and counts nothing, if one is used up."""
        limited = self._buckets.keys() & subjects
        for subject in limited:
            for bucket, unit in zip(self._buckets[subject], ("requests", "bytes"), strict=True):
                if not bucket.has_token(now_s):
                    raise RateLimited(f"{subject} is limited to {bucket.per_s:g} {unit} a second; slow down")
        for subject in limited:
            self._buckets[subject][0].take(1)

    def charge(self, subjects: Iterable[str], size_bytes: int) -> None:
        """Count the bytes of a request that was admitted."""
        for subject in self._buckets.keys() & subjects:
            self._buckets[subject][1].take(size_bytes)


class _TokenBucket:
    def __init__(self, per_s: float | None, now_s: float) -> None:
        self.per_s = per_s
        self._tokens = self._tokens_max = max(per_s or 0.0, 1.0)
        self._filled_s = now_s

    def has_token(self, now_s: float) -> bool:
        if self.per_s is None:
            return True
        self._tokens = min(self._tokens_max, self._tokens + (now_s - self._filled_s) * self.per_s)
        self._filled_s = now_s
        return self._tokens >= 1

    def take(self, count: int) -> None:
        self._tokens -= count
