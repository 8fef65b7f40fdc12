"""The events of spec/cache/Cache.tla, for `cache.trace_file`. spec/cache/manifest.toml lists their fields."""

import math
from collections.abc import Iterable, Iterator
from typing import Final

import msgspec
import xxhash

from impl.base.environment import Random
from impl.protocol.cache import ABSENT, Description, Fact, Note, Observation
from impl.protocol.key_ranges import END, KeyRange, below, next_key, only
from impl.tracing.tracer import SharedTrace

UNKNOWN: Final = "*"
UNSEEN: Final = "-"
OMITTED: Final = "?"
TLC_INT_MAX: Final = 2**31 - 1

Part = tuple[KeyRange, dict[str, object]]
"""A range of keys that an event concerns, and the fields that the event has for these keys."""


class IndexTrace:
    """The writer of one process's trace events for Cache.tla. Its methods do nothing if tracing is off."""

    def __init__(self, trace: SharedTrace, random: Random) -> None:
        self.is_on = trace.is_on
        self._trace = trace
        self._random = random

    def restart(self) -> None:
        """Write the event Restart for all keys. Call this once, before any other event of the replica."""
        self.emit_everywhere("Restart")

    def new_id(self) -> str:
        """Return a random id for a request in the trace, or "" if tracing is off."""
        return self._random.token()[:12] if self.is_on else ""

    def emit(self, event: str, origin_id: str, ranges: Iterable[KeyRange], **fields: object) -> None:
        """Write an event that has the same fields for all keys in some ranges."""
        if self.is_on:
            self.emit_parts(event, origin_id, ((keys, {}) for keys in ranges), **fields)

    def emit_everywhere(self, event: str) -> None:
        """Write an event for all keys of all origins."""
        self._trace.emit(event, key=[{"start": ""}])

    def emit_parts(self, event: str, origin_id: str, parts: Iterable[Part], **fields: object) -> None:
        """Write an event that has further fields for each of its ranges, unless it has no range."""
        if self.is_on and (named := [_named(f"{origin_id}/", keys) | own for keys, own in parts]):
            self._trace.emit(event, key=named, **fields)


def states(facts: Iterable[Fact], headers: str = "") -> Iterator[Part]:
    """Yield the states that facts give their keys. If `headers` is given, it replaces the headers of each object."""
    for fact in facts:
        if fact.is_one_key or fact.description != ABSENT:
            yield only(fact.start), _state(fact.description, headers)
            if not fact.is_one_key:
                yield KeyRange(next_key(fact.start), fact.stop), _state(ABSENT, headers)
        else:
            yield fact, _state(ABSENT, headers)


def responses(seen: Observation) -> Iterator[Part]:
    """Yield what an observation says of its keys, as the responses of the event Ask."""
    for keys, state in states(seen.facts):
        if seen.source == "denial":
            state["object"] = UNSEEN
        elif seen.source == "list" and state["object"] != UNKNOWN:
            state["headers"] = OMITTED if seen.may_hide and not state["object"] else UNSEEN
        yield keys, state


def time_ms(note: Note) -> int:
    """Return the wall-clock time of a note as an integer that TLC can hold.

    The result wraps around every 24 days. The replay takes the entries from just before that moment for fresh.
    """
    return note.wall_ms % TLC_INT_MAX


def age_ms(age_s: float) -> int:
    """Return a limit on the age of entries, which may be infinite, as an integer that TLC can hold."""
    return math.ceil(min(1000 * age_s, TLC_INT_MAX))


def _state(description: Description | None, headers: str) -> dict[str, object]:
    if description is None or description.etag is None:
        return {"object": "" if description else UNKNOWN, "headers": UNKNOWN}
    if not headers and description.headers is not None and not description.presumed:
        headers = xxhash.xxh32_hexdigest(msgspec.msgpack.encode(description.headers))
    return {"object": " ".join(map(str, description.content)), "headers": headers or UNKNOWN}


def _named(folder: str, keys: KeyRange) -> dict[str, object]:
    if keys.is_one_key:
        return {"key": folder + keys.start}
    return {"start": folder + keys.start, "stop": below(folder).stop if keys.stop == END else folder + keys.stop}
