"""The events of spec/cache/Cache.tla, for `cache.trace_file`. spec/cache/manifest.toml lists their fields."""

import math
from typing import Final

import msgspec
import xxhash

from impl.base.environment import Random
from impl.origin.pages.calls import Key
from impl.protocol.cache import Description, Note
from impl.tracing.tracer import SharedTrace

ANY_ETAG: Final = "*"
"""The ETag in the trace of an invalidation that applies whatever ETag the entry has (Unknown in Cache.tla)."""


class CacheTrace:
    """The writer of one process's trace events for Cache.tla. Each key of each origin is checked separately."""

    def __init__(self, trace: SharedTrace, random: Random) -> None:
        self._trace = trace
        self._random = random
        self._keys: set[str] = set()

    def new_id(self) -> str:
        """Return a random id for a request, an exchange or an update in the trace, or "" if tracing is off."""
        return self._random.token()[:12] if self._trace.is_on else ""

    def emit(self, event: str, key: Key, response: Description | None = None, **fields: object) -> None:
        """Write a trace event for a key, with the ETag and a digest of any `response`, if tracing is on.

        The first event of this process for each key is preceded by a Restart event.
        """
        if not self._trace.is_on:
            return
        if response is not None:
            digest = xxhash.xxh32_hexdigest(msgspec.msgpack.encode(response))
            fields["response"] = {"etag": response.etag or "", "digest": digest}
        if (name := f"{key.bucket}/{key.key} at {key.origin_id}") not in self._keys:
            self._keys.add(name)
            self._trace.emit("Restart", key=name)
        self._trace.emit(event, key=name, **fields)


def noted_us(note: Note) -> int:
    """Return the monotonic time at which a note was taken, in microseconds, for the trace.

    It is rounded up and `horizon_us` is rounded down, so that a fresh note never looks expired.
    """
    return math.ceil(note.monotonic_s * 1e6)


def horizon_us(now: Note, ttl_s: float) -> int:
    """Return the monotonic time, in microseconds, after which a note must have been taken to be within the TTL."""
    return math.floor((now.monotonic_s - ttl_s) * 1e6)
