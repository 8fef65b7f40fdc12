"""Histories of one key of a shared bucket, which break one promise or none. Each operation takes a microsecond."""

from pathlib import Path

from checker.operations import Operation, Outcome
from checker.systems.amberio.shared_cache import EVENT, FOLDER, RENEW, SOME_OBJECT, VERSION, SharedCache
from checker.tests.systems.rules.records import RunChecker

OLD, NEW = {"stamp": 1, "etag": "old"}, {"stamp": 2, "etag": "new"}
CACHED = {"ttl_us": 1000}
ONLINE = CACHED | {"is_origin_reachable": True}
STALE = {"is_stale": True, "may_be_stale": True}
SOME = {"etag": SOME_OBJECT}
BRIEFLY = {"ttl_us": 15}
HIDING = {"may_hide_keys": True}


def at(time_us: int, function: str, access: object, outcome: Outcome = "ok", error: str = "") -> Operation:
    return Operation(
        id=f"{function}{time_us}",
        client="c",
        function=function,
        key="a/" if function == FOLDER else "a/b",
        argument=access,
        outcome=outcome,
        error=error,
        invoke_us=time_us,
        return_us=time_us + 1,
    )


class SharedHistory:
    """A history of one key whose origin holds OLD from time 10, and NEW from time 20."""

    def __init__(self, *operations: Operation) -> None:
        self._operations = (at(10, VERSION, OLD), at(20, VERSION, NEW), *operations)

    def checker_in(self, run: Path) -> RunChecker:
        return lambda: [each.explanation for each in SharedCache().check(self._operations)]


RESTAMPED, DELETED = at(30, VERSION, NEW | {"stamp": 3}), at(30, VERSION, {})
LATE_READ = at(60, "read", NEW | BRIEFLY)
RETIMED, RELISTED = at(30, VERSION, NEW | {"stamp": 3, "modified_s": 1}), at(40, RENEW, {})
MIXED = NEW | CACHED | {"modified_s": 1}
"""The headers of NEW with the time of RETIMED."""

RIGHT = {
    "an event before the change": SharedHistory(at(15, EVENT, {}), at(30, "read", OLD | ONLINE)),
    "an event during a read": SharedHistory(at(29, EVENT, {}), at(30, "read", OLD | ONLINE)),
    "an event at another site": SharedHistory(at(25, EVENT, {"site": "west"}), at(30, "read", OLD | ONLINE)),
    "a read that misses an event in an outage": SharedHistory(at(25, EVENT, {}), at(30, "read", OLD | CACHED)),
    "a list within its TTL": SharedHistory(at(30, "list", OLD | CACHED)),
    "a stale list": SharedHistory(at(30, "list", STALE)),
    "metadata that a list has renewed": SharedHistory(RESTAMPED, at(50, RENEW, {}), at(50, "list", NEW), LATE_READ),
    "metadata that an unanswered list has renewed": SharedHistory(at(25, RENEW, {}, "unknown"), RESTAMPED, LATE_READ),
    "earlier headers with a listed time in an outage": SharedHistory(
        RETIMED, RELISTED, at(40, "list", NEW | {"modified_s": 1}), at(50, "read", MIXED)
    ),
    "tags between a list and earlier headers with its time": SharedHistory(
        RETIMED, RELISTED, at(40, "list", NEW | {"modified_s": 1}), at(45, "read", SOME | CACHED), at(50, "read", MIXED)
    ),
    "earlier headers with a listed time in a stale read": SharedHistory(
        RETIMED, RELISTED, at(50, "read", MIXED | STALE | {"ttl_us": 0})
    ),
    "a read in an outage of an object that the origin may have hidden from a list": SharedHistory(
        DELETED, at(40, "list", {}), at(50, "read", NEW | CACHED | HIDING)
    ),
    "a folder that another writer has emptied": SharedHistory(
        DELETED, at(35, "read", {}), at(40, FOLDER, SOME | CACHED), at(50, FOLDER, CACHED)
    ),
}
WRONG = {
    "a read that misses an event": SharedHistory(at(25, EVENT, {}), at(30, "read", OLD | ONLINE)),
    "a folder that misses an event": SharedHistory(DELETED, at(35, EVENT, {}), at(40, FOLDER, SOME | ONLINE)),
    "a failed write that the origin has": SharedHistory(at(20, "put", NEW, "failed", "503")),
    "a write over another ETag than its own": SharedHistory(at(20, "put", NEW | {"expected": "other"})),
    "a condition that fails though it holds": SharedHistory(at(30, "put", {"stamp": 3, "expected": "new"}, "failed")),
    "a stale read that was not allowed": SharedHistory(at(30, "read", OLD | {"is_stale": True})),
    "a read of another ETag": SharedHistory(at(30, "read", NEW | {"etag": "other"})),
    "a read of other metadata": SharedHistory(at(30, "read", NEW | {"stamp": 1})),
    "a read beyond its TTL": SharedHistory(at(30, "read", OLD)),
    "a read that is older than a read": SharedHistory(at(30, "read", NEW), at(40, "read", OLD | CACHED)),
    "a read that is older than a list": SharedHistory(at(30, "list", NEW), at(40, "read", OLD | CACHED)),
    "a stale read that misses an own write": SharedHistory(at(20, "put", NEW), at(40, "read", OLD | STALE)),
    "older metadata under the same ETag": SharedHistory(
        RESTAMPED, at(40, "read", NEW | {"stamp": 3}), at(50, "read", NEW | CACHED)
    ),
    "a stale read that is older than a read": SharedHistory(at(30, "read", NEW), at(40, "read", OLD | STALE)),
    "a read of an object that a list has omitted": SharedHistory(
        DELETED, at(40, "list", {}), at(50, "read", NEW | CACHED)
    ),
    "a read without an outage of an object that a list with gaps has omitted": SharedHistory(
        DELETED, at(40, "list", {}), at(50, "read", NEW | ONLINE | HIDING)
    ),
    "a read that is older than a list with gaps": SharedHistory(
        at(30, "list", NEW), at(40, "read", OLD | CACHED | HIDING)
    ),
    "a read of an object that a read has missed, where lists have gaps": SharedHistory(
        DELETED, at(40, "read", {}), at(50, "read", NEW | CACHED | HIDING)
    ),
    "tags of a deleted object": SharedHistory(DELETED, at(40, "read", SOME)),
    "tags of an object that a list has omitted": SharedHistory(
        DELETED, at(40, "list", {}), at(50, "read", SOME | CACHED)
    ),
    "a list of another Last-Modified": SharedHistory(at(30, "list", NEW | {"modified_s": 1})),
    "a list beyond its TTL": SharedHistory(at(40, "list", OLD | BRIEFLY)),
    "a stale list that omits an own write": SharedHistory(at(20, "put", NEW), at(40, "list", STALE)),
    "expired metadata after a list of that metadata": SharedHistory(at(25, RENEW, {}), RESTAMPED, LATE_READ),
    "expired metadata before a list": SharedHistory(RESTAMPED, LATE_READ, at(70, RENEW, {})),
    "metadata that another site has renewed": SharedHistory(RESTAMPED, at(50, RENEW, {"site": "west"}), LATE_READ),
    "renewed metadata without a TTL": SharedHistory(RESTAMPED, at(50, RENEW, {}), at(60, "read", NEW)),
    "a renewal by another ETag": SharedHistory(at(50, RENEW, {}), at(60, "read", OLD | BRIEFLY)),
    "earlier headers with a listed time without an outage": SharedHistory(
        RETIMED, RELISTED, at(50, "read", MIXED | ONLINE)
    ),
    "earlier headers with a listed time for a read that bypasses the cache": SharedHistory(
        RETIMED, at(30, RENEW, {}), at(30, "read", MIXED | {"ttl_us": 0})
    ),
    "earlier headers with a time that no list has seen": SharedHistory(
        at(25, RENEW, {}), RETIMED, at(50, "read", MIXED)
    ),
    "earlier headers with a time that no version has": SharedHistory(
        RETIMED, RELISTED, at(50, "read", MIXED | {"modified_s": 2})
    ),
    "later headers with a listed time": SharedHistory(
        RETIMED, RELISTED, at(45, VERSION, NEW | {"stamp": 4, "modified_s": 2}), at(50, "read", MIXED | {"stamp": 4})
    ),
    "earlier headers with the time of an own write": SharedHistory(
        RETIMED, at(30, "put", NEW | {"stamp": 3}), RELISTED, at(50, "read", MIXED)
    ),
    "a folder beyond its TTL": SharedHistory(DELETED, at(50, FOLDER, SOME | BRIEFLY)),
    "a folder that the cluster has emptied": SharedHistory(DELETED, at(30, "delete", {}), at(40, FOLDER, SOME | STALE)),
    "a folder that vanishes": SharedHistory(at(30, FOLDER, SOME), at(40, FOLDER, CACHED)),
}
