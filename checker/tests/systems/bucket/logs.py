"""Builders for the logs of buckets. Each log starts with the objects a, d/1 and d/2."""

from typing import Any

from msgspec.structs import replace

from checker.systems.bucket.log import BucketLog, Event, Execute, Invoke, Reply, Request, Return

OBJECTS = {"a": "A", "d/1": "D1", "d/2": "D2"}


def exchange(call: int, request: Request, reply: Reply, client: str = "writer") -> list[Event]:
    return [Invoke(call, client, request), Execute(call, reply), Return(call, reply)]


def log_of(*parts: Event | tuple[Request, Reply]) -> BucketLog:
    """Return a log with an event every 10 microseconds. A pair stands for an undisturbed call."""
    events: list[Event] = []
    for call, part in enumerate(parts, 100):
        events += exchange(call, *part) if isinstance(part, tuple) else [part]
    return BucketLog("schedule", OBJECTS, [replace(each, time_us=10 * n) for n, each in enumerate(events, 1)])


def versioned(*parts: Event | tuple[Request, Reply]) -> BucketLog:
    """Return the log of a bucket with versioning, which starts empty."""
    return replace(log_of(*parts), objects={}, is_versioned=True)


def ok(etag: str = "", **fields: Any) -> Reply:
    return Reply(200, etag=etag, **fields)
