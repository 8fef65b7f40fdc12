"""The rate limits that one node applies to access keys and accounts. This module does no I/O.

Each limit is a token bucket that holds the allowance of one second. The size of a response is not known in advance, so
bytes are charged afterwards. A large transfer is therefore never refused or slowed down because of its size. It leaves
a debt instead, and further requests are refused until the debt is paid off.
"""

from collections.abc import Iterable, Mapping
from typing import Annotated

import msgspec

from impl.base.errors import RateLimited

Rate = Annotated[float, msgspec.Meta(gt=0, le=1e15)]


class RateLimit(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The requests and bytes per second that each node admits for one access key or account.

    A null value means no limit. The bytes of both request bodies and response bodies are counted.
    """

    requests_per_s: Rate | None = None
    bytes_per_s: Rate | None = None


class RateLimiter:
    """The token buckets with which one node enforces rate limits.

    Each limit applies to a *subject*, which is an access key id or an account name. Subjects without a limit are
    ignored. Every `now_s` must come from the same monotonic clock.
    """

    def __init__(self) -> None:
        self.limits: Mapping[str, RateLimit] = {}
        self._buckets: dict[str, tuple[_TokenBucket, _TokenBucket]] = {}

    def replace(self, limits: Mapping[str, RateLimit], now_s: float) -> None:
        """Replace all limits with `limits`, which is keyed by subject. Unchanged limits keep their balance."""
        self._buckets = {
            subject: self._buckets[subject]
            if self.limits.get(subject) == limit
            else (_TokenBucket(limit.requests_per_s, now_s), _TokenBucket(limit.bytes_per_s, now_s))
            for subject, limit in limits.items()
        }
        self.limits = limits

    def admit(self, subjects: Iterable[str], now_s: float) -> None:
        """Count one request against the limit of each subject (an access key id or an account name).

        Raises:
            RateLimited: A subject has used up its requests or its bytes. Nothing is counted in that case.
        """
        limited = self._buckets.keys() & subjects
        for subject in limited:
            for bucket, unit in zip(self._buckets[subject], ("requests", "bytes"), strict=True):
                if not bucket.has_token(now_s):
                    raise RateLimited(f"{subject} is limited to {bucket.per_s:g} {unit} a second; slow down")
        for subject in limited:
            self._buckets[subject][0].take(1)

    def charge(self, subjects: Iterable[str], size_bytes: int) -> None:
        """Count the bytes of an admitted request against each subject's limit, even if that leaves a debt."""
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
