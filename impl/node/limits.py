"""Limits and timeouts of a request inside the node; the timeouts can be configured."""

import msgspec

PARTS_IN_FLIGHT_MAX = 2
"""Parts of one upload that may be in flight to a quorum at a time: bounds its memory to about three parts."""


class MemoryLimits(msgspec.Struct, frozen=True):
    """How many bytes of parts all uploads, and all downloads, may keep in memory."""

    uploads_bytes_max: int = 128 * 1024 * 1024
    downloads_bytes_max: int = 128 * 1024 * 1024


USUAL_MEMORY = MemoryLimits()


class Timing(msgspec.Struct, frozen=True):
    """Timeouts in seconds. An attempt waits `step_s` for each quorum, a request `request_s` in all.

    Once a quorum has answered but disagrees, the remaining replicas have `last_s` to decide it: one of them may hang,
    and a retry costs less than waiting to find out. A client's write that is older than `attempt_lifetime_s` may have
    outlived a tombstone that recorded its retry (impl/protocol/write_ids.py).
    """

    request_s: float = 5.0
    step_s: float = 1.5
    last_s: float = 0.1
    part_s: float = 20.0
    backoff_first_s: float = 0.004
    backoff_most_s: float = 0.2
    attempt_lifetime_s: float = 86_400.0
