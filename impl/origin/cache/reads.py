"""The rules by which a read or a list chooses between the index and the origin. Pure.

1. The index answers if its entry is within the TTL, which a request may shorten. In shared mode, only a response about
   the object itself counts for a GET or a HEAD (`Freshness.needs_read`).
2. Otherwise the origin is asked, once for all readers of the key (lookups.py).
3. If the origin is unavailable, or takes longer than the reader's patience, the index answers after all. A shared
   bucket then accepts what lists have shown, and expired entries if it serves stale ones. An exclusive bucket accepts
   entries of any age, because its registers have all of its own writes.
4. A refusal is no outage, so it never lets an expired entry be served. An AccessDenied also ends rule 3 for its object.
5. A gap in a list does not show that a key is absent if the store may hide that key.
"""

import math
from typing import Final

from impl.base.errors import AmberioError, OriginDenied, OriginRefused
from impl.origin.cache.calls.common import CacheStatus, MaxAges
from impl.origin.definition.origin import Origin

PATIENCE_S: Final = 2.0
"""The time for which a reader waits for the origin, if the index can answer instead."""
PATIENCE_IN_OUTAGE_S: Final = 0.25
"""The same time in shared mode, if the last request to the origin has failed."""


def ttl_for(origin: Origin, max_age_s: float | None) -> float:
    """Return the TTL for a request with this limit on the age of its response, if any."""
    return origin.ttl_s if max_age_s is None else min(max_age_s, origin.ttl_s)


def shared_ages(origin: Origin, max_age_s: float | None) -> MaxAges:
    """Return the ages that a request to a shared bucket accepts. A request with a limit never gets a stale response."""
    ttl_s = ttl_for(origin, max_age_s)
    return MaxAges(ttl_s, math.inf if origin.serves_stale and max_age_s is None else ttl_s)


def patience_s(*, has_failed: bool, is_silent: bool) -> float:
    """Return the time for which a reader of a shared bucket waits for the origin before it tries the index again."""
    return 0 if is_silent else PATIENCE_IN_OUTAGE_S if has_failed else PATIENCE_S


def status_in_outage(age_s: float, ages: MaxAges) -> CacheStatus:
    """Return what a client is told about a response that the index has given in place of the origin."""
    return "hit" if age_s < ages.ttl_s else "stale"


def is_due(age_s: float, ttl_s: float, *, may_be_hidden: bool = False, is_down: bool) -> bool:
    """Return whether an exclusive bucket asks its origin before it uses an entry."""
    return (may_be_hidden or age_s >= ttl_s) and not is_down


def is_outage(error: BaseException | None) -> bool:
    """Return whether a miss has ended with an error after which the index may answer."""
    return isinstance(error, AmberioError) and error.status == 503 and not isinstance(error, OriginRefused)


def is_denial(error: AmberioError) -> bool:
    """Return whether the origin itself has denied access. A proxy's page or an expired key is no such error."""
    return isinstance(error, OriginDenied) and error.reply.code == "AccessDenied"
