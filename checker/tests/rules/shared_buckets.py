"""Histories of one key of a shared bucket, each of which breaks one promise. Each operation takes a microsecond."""

from pathlib import Path

from checker.history.amberio.shared_cache import VERSION, SharedCache
from checker.operations import Operation, Outcome
from checker.tests.rules.records import RunChecker

OLD, NEW = {"stamp": 1, "etag": "old"}, {"stamp": 2, "etag": "new"}
CACHED = {"ttl_us": 1000}
STALE = {"is_stale": True, "may_be_stale": True}


def at(time_us: int, function: str, access: object, outcome: Outcome = "ok", error: str = "") -> Operation:
    return Operation(
        id=f"{function}{time_us}",
        client="c",
        function=function,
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


WRONG = {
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
        at(30, VERSION, NEW | {"stamp": 3}), at(40, "read", NEW | {"stamp": 3}), at(50, "read", NEW | CACHED)
    ),
}
