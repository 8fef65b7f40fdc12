"""Decides whether a history without anomalies could have shown one. If not, accepting it would prove nothing.

The rules look at how the history was recorded: its clock, its keys and values, and whether its writes were read. They
only ever turn "accepted" into "unchecked".
"""

import math
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from operator import attrgetter
from typing import Final, NamedTuple

from msgspec.structs import replace

from checker.operations import History, Operation, brief

FINER_CLOCK: Final = "take all times from one clock that counts microseconds"
ATTEMPTS_MIN: Final = 3
"""The number of attempts without a success from which bad luck no longer explains them."""
_NOT_FOUND: Final = re.compile(r"(?<![\w.:#/-])404\b(?![.:]\d)|\b(?:KeyError|(?i:no.?such.?key|key.?not.?found))\b")
_NO_SERVICE: Final = re.compile(r"\b(?:leader|node|shard|stream|consumer) not found", re.IGNORECASE)


class _Access(NamedTuple):
    """A read or a write of one key. A transaction has one for each step."""

    key: int | str
    operation: Operation


def clock_gaps(operations: Sequence[Operation]) -> Iterator[str]:
    """Yield the reasons why the recorded times say too little about the order of the successful operations."""
    done = [each for each in operations if each.outcome == "ok"]
    instants = Counter(each.invoke_us for each in done if each.invoke_us == each.return_us)
    if 2 * (tied := sum(count for count in instants.values() if count > 1)) > len(done):
        yield (
            f"{tied:,} of {len(done):,} successful operations begin and end at the same instant as another, "
            f"so their order is unknown; {FINER_CLOCK}"
        )
    elif len({each.client for each in done}) < len(done) and (
        max(each.invoke_us for each in done) <= min(each.latest_us for each in done)
    ):
        yield (
            "no operation returned before another began, not even among those of one client; "
            f"{FINER_CLOCK}, and give concurrent clients different names"
        )


def in_client_order(operations: Sequence[Operation]) -> list[Operation] | None:
    """Return the operations with finer times, in which each follows its client's last one if their times touch.

    Return None if no times touch. Intervals cannot order the operations of two clients at one instant without also
    ordering the clients against each other. So an anomaly in the result does not prove one in the system.
    """
    previous: dict[str, Operation] = {}
    begins: dict[int | str, int] = {}  # the places of invocations and returns within their microsecond
    ends: dict[int | str, int] = {}
    for each in sorted(operations, key=attrgetter("invoke_us", "latest_us")):
        if (last := previous.get(each.client)) and last.return_us == each.invoke_us:
            ends[last.id] = 1 + (begins.get(last.id, 0) if last.invoke_us == last.return_us else 0)
            begins[each.id] = ends[last.id] + 1
        if each.outcome == "ok":
            previous[each.client] = each
    if not begins:
        return None
    scale = max(begins.values()) + 1
    return [
        replace(
            each,
            invoke_us=each.invoke_us * scale + begins.get(each.id, 0),
            return_us=None if each.return_us is None else each.return_us * scale + ends.get(each.id, scale - 1),
        )
        for each in operations
    ]


def workload_gaps(
    history: History, write_functions: Collection[str], read_functions: Collection[str], *, needs_final_read: bool
) -> Iterator[str]:
    """Yield the reasons why the history's reads could not have shown a lost write. `Model` describes the arguments."""
    writes = _accesses(history.operations, write_functions)
    reads = _accesses(history.operations, read_functions)
    acknowledged = [each for each in writes if each.operation.outcome == "ok"]
    if len(writes) >= ATTEMPTS_MIN and not acknowledged:
        yield f"none of the {len(writes):,} writes has the outcome ok, so none had to last; record their outcomes"
    yield from _ambiguous_keys({each.key for each in (*writes, *reads)})
    yield from _equal_values(acknowledged)
    queries = [each for each in reads if each.operation.function not in ("cas", "txn")]  # conflicts fail those
    yield from _failed_reads(acknowledged, queries, has_faults=bool(history.faults))
    yield from _unread(acknowledged, reads, 0 if needs_final_read else len(acknowledged) // 2)


def _accesses(operations: Sequence[Operation], functions: Collection[str]) -> list[_Access]:
    found = [_Access(each.key, each) for each in operations if each.function in functions]
    transactions = (each for each in operations if each.function == "txn")
    return found + [_Access(key, each) for each in transactions for kind, key, _ in each.argument if kind in functions]


def _ambiguous_keys(keys: Collection[int | str]) -> Iterator[str]:
    if "" in keys and len(keys) > 1:
        yield "some operations have a key and others have none, so they were not compared; give each its key"
    if twins := [key for key in keys if isinstance(key, int) and str(key) in keys]:
        yield f'the keys {min(twins)} and "{min(twins)}" count as different keys; record all keys with one type'


def _equal_values(writes: Sequence[_Access]) -> Iterator[str]:
    first: dict[int | str, object] = {}
    for key, write in writes:
        if write.function not in ("write", "put") or first.setdefault(key, write.argument) != write.argument:
            return
    if len(first) < len(writes):
        yield "all writes of a key have the same value, so a stale read cannot show; give each write a value of its own"


def _failed_reads(writes: Sequence[_Access], reads: Sequence[_Access], *, has_faults: bool) -> Iterator[str]:
    """Yield a reason if the reads that might have shown the loss of a write were recorded without a result."""
    advice = "record a read that finds nothing as ok, with an empty result"
    written_us: dict[int | str, float] = {}
    last_writes: dict[int | str, Operation] = {}
    for key, write in sorted(writes, key=lambda each: each.operation.latest_us):
        written_us.setdefault(key, write.latest_us)
        last_writes[key] = write
    final = defaultdict[int | str, list[Operation]](list)
    for key, read in reads:
        if read.outcome != "ok" and read.invoke_us > written_us.get(key, math.inf) and _is_miss(read.error):
            yield f"key {key}: {read} seems to have missed a key that had been written; {advice}"
            return
        if key in last_writes and read.latest_us >= last_writes[key].invoke_us:
            final[key].append(read)
    for key, own in () if has_faults else final.items():  # a history may end during a fault
        outcomes = {each.outcome for each in own}
        if "ok" not in outcomes and ("failed" in outcomes or len(own) >= ATTEMPTS_MIN):
            yield f"key {key}: every read after the last write ended like {own[-1]}; {advice}, and retry other errors"
            return


def _is_miss(error: str) -> bool:
    """Return whether an error says that a key is missing, and not a part of the system, as it may during a fault."""
    return bool(_NOT_FOUND.search(error)) and not _NO_SERVICE.search(error)


def _unread(writes: Sequence[_Access], reads: Sequence[_Access], allowed: int) -> Iterator[str]:
    done = sorted((each for each in reads if each.operation.outcome == "ok"), key=lambda each: each.operation.latest_us)
    last = dict(done)
    unread = [each for each in writes if each.key not in last or last[each.key].latest_us < each.operation.invoke_us]
    if len(unread) > allowed:
        key, example = unread[0]
        yield (
            f"no successful read follows {len(unread):,} of the {len(writes):,} acknowledged writes, such as "
            f"#{example.id} of the key {brief(key)}, so their loss cannot show; end with a read of each key"
        )
