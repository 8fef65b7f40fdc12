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
"""Spec: Unknown."""


class CacheTrace:
    """The trace of one process. Each key of each origin is a behaviour of its own."""

    def __init__(self, trace: SharedTrace, random: Random) -> None:
        self._trace = trace
        self._random = random
        self._keys: set[str] = set()

    def new_id(self) -> str:
        """A name for a request, an exchange or an update; "" if tracing is off."""
        return self._random.token()[:12] if self._trace.is_on else ""

    def emit(self, event: str, key: Key, response: Description | None = None, **fields: object) -> None:
        """Write an event, with a digest of its `response`."""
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
    """When a note was taken. This and `horizon_us` are rounded so that a fresh note never looks expired."""
    return math.ceil(note.monotonic_s * 1e6)


def horizon_us(now: Note, ttl_s: float) -> int:
    """Only later notes are fresh."""
    return math.floor((now.monotonic_s - ttl_s) * 1e6)
