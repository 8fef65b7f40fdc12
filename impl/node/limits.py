"""The memory limits and the timeouts of requests inside a node."""

import msgspec

PARTS_IN_FLIGHT_MAX = 2
"""The maximum number of parts that one upload sends at a time, which bounds its memory to about three parts."""


class MemoryLimits(msgspec.Struct, frozen=True):
    """The maximum bytes of parts that a node keeps in memory for all its uploads, and for all its downloads."""

    uploads_bytes_max: int = 128 * 1024 * 1024
    downloads_bytes_max: int = 128 * 1024 * 1024


USUAL_MEMORY = MemoryLimits()


class Timing(msgspec.Struct, frozen=True):
    """The timeouts and retry delays of a node's requests, in seconds.

    Attributes:
        request_s: The time for a whole operation, including its retries.
        step_s: The time for one round trip to a quorum.
        last_s: The time that the remaining replicas get once a quorum has responded but disagrees. One of them may
            hang, and a retry costs less than waiting to find out.
        part_s: The time for sending or fetching one part.
        backoff_first_s: The mean delay before the first retry. The delay doubles with each retry.
        backoff_most_s: The limit of that mean delay.
        attempt_lifetime_s: The age above which a client's write may have outlived a tombstone that recorded its retry
            (impl/protocol/write_ids.py).
    """

    request_s: float = 5.0
    step_s: float = 1.5
    last_s: float = 0.1
    part_s: float = 20.0
    backoff_first_s: float = 0.004
    backoff_most_s: float = 0.2
    attempt_lifetime_s: float = 86_400.0
