"""Checks what clients saw of a block device, block by block. docs/verify/stores.md explains the promises.

Each write stores its own number, so a read identifies the writes that it saw. A read is wrong if, for one of those,
there is evidence that the block had other content after that write had ended and before the read began. Each promise
adds one kind of evidence. Concurrent and unanswered requests may take effect in any order, so there are no false
positives.
"""

import math
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from enum import StrEnum
from typing import Final, Literal

import msgspec

from checker.history.model import ModelFamily
from checker.operations import Operation
from checker.verdict import RUN, Anomaly, Check
from checker.verdict.scope import Detail

RequestKind = Literal["read", "write", "zero", "trim", "flush"]
ZEROS, GARBAGE, TORN = 0, -1, -2
"""The codes for a sector that does not hold one write's number.

TORN means pieces of several writes to the sector, or of one write and of zeros.
"""


class Guarantee(StrEnum):
    """An optional promise that only some block devices make. `PROMISES` states the meaning of each."""

    ATOMIC_BLOCKS = "atomic-blocks"
    PREFIX = "prefix"
    STABLE_READS = "stable-reads"
    TRIM_ZEROES = "trim-zeroes"
    WRITE_THROUGH = "write-through"


PROMISES: Final[dict[str, str]] = {
    "no-block-from-nowhere": "every sector holds what was written to it",
    "reads-see-writes": "a read sees the writes that were answered before it",
    "reads-never-go-back": "content that a read saw replaced does not return",
    "flush": "a write that was answered before a flush survives",
    "fua": "a write with FUA survives",
    Guarantee.ATOMIC_BLOCKS: "a block of 4 KiB is never torn",
    Guarantee.PREFIX: "if a write survives, so do all that were answered before it",
    Guarantee.STABLE_READS: "what was read survives",
    Guarantee.TRIM_ZEROES: "a trimmed block reads as zeros",
    Guarantee.WRITE_THROUGH: "every write that was answered survives",
}
_TESTED_BY: Final[dict[str, str]] = {"flush": "flush", "fua": "fua", Guarantee.TRIM_ZEROES: "trim"}
"""The kind of request that must complete for each promise to count as tested. Other promises need reads."""
_ARGUMENTS: Final = ("session", "block", "count", "fua", "is_instant")


class BlockRequest(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A request to a block device, with its result.

    Attributes:
        number: The request's unique id. A write stores this number in its sectors.
        session: The number of the session, which is a client's connections from one break to the next.
        block: The index of the first block, of 4 KiB each.
        count: The number of blocks.
        fua: Whether the request had the Force Unit Access flag.
        is_instant: Whether a read saw a single instant: a snapshot, or a device that nobody was writing to.
        return_us: The time of the response, or None if the request failed or got no response.
        seen: For each block that was read, the numbers of the writes in its sectors, or ZEROS, GARBAGE or TORN.
    """

    number: int = 0
    session: int
    kind: RequestKind
    block: int = 0
    count: int = 0
    fua: bool = False
    is_instant: bool = False
    invoke_us: int = 0
    return_us: int | None = None
    seen: list[list[int]] = []

    @property
    def ended(self) -> float:
        return math.inf if self.return_us is None else self.return_us

    @staticmethod
    def of(operation: Operation) -> "BlockRequest":
        """Decode a generic operation from a history. This is the inverse of `as_operation`.

        Raises:
            CannotCheck: The operation is not a well-formed block request.
        """
        return_us = operation.return_us if operation.outcome == "ok" else None
        fields = {"number": operation.id, "kind": operation.function, "seen": operation.result or []}
        times = {"invoke_us": operation.invoke_us, "return_us": return_us}
        return operation.decode(BlockRequest, operation.argument, fields, times)

    def as_operation(self) -> Operation:
        """Convert to the generic `Operation` that histories store.

        A request that got an error has an unknown outcome, because it may still have changed blocks.
        """
        return Operation(
            id=self.number,
            client=f"session {self.session}",
            function=self.kind,
            argument={name: getattr(self, name) for name in _ARGUMENTS},
            result=self.seen or None,
            outcome="unknown" if self.return_us is None else "ok",
            invoke_us=self.invoke_us,
            return_us=self.return_us,
        )

    def __str__(self) -> str:
        blocks = f" of blocks {self.block} to {self.block + self.count - 1}" if self.count else ""
        what = f"{self.kind} {self.number}{blocks}{' with FUA' if self.fua else ''}"
        return what + (": no response" if self.return_us is None else "")


_START: Final = BlockRequest(session=-1, kind="zero", invoke_us=-1, return_us=-1)
Evidence = tuple[str, tuple[BlockRequest, ...]]
"""The name of a broken promise, and the requests which show that a read must not have seen its value."""


class BlockDevice(ModelFamily):
    """The model of a block device, which checks the basic promises and the given optional guarantees.

    Each anomaly is named after the broken promise. The model's name lists the guarantees, as in
    `blocks:prefix,stable-reads`.
    """

    promise = "A block device keeps what was flushed or written with FUA, and reads see earlier writes."
    per_key = False

    def __init__(self, guarantees: Collection[Guarantee]) -> None:
        self.name = f"blocks:{','.join(sorted(guarantees))}".removesuffix(":")
        self._guarantees = guarantees

    def with_guarantees(self, names: Sequence[str]) -> "BlockDevice | None":
        return BlockDevice([Guarantee(each) for each in names]) if set(names) <= set(Guarantee) else None

    def check(self, operations: Sequence[Operation]) -> list[Anomaly]:
        return find_anomalies([BlockRequest.of(each) for each in operations], self._guarantees)

    def describe(self, operation: Operation) -> str:
        return str(BlockRequest.of(operation))


MODEL: Final = BlockDevice(())


def promise_checks(history: Sequence[BlockRequest], guarantees: Collection[Guarantee]) -> list[Check]:
    """Check a block device's history, and return one result for each promise and a last one for the run.

    A promise that was not claimed or not exercised is unchecked, but not required. The run's result is unchecked if
    most requests failed.
    """
    anomalies = find_anomalies(history, guarantees)
    completed = Counter[str]("fua" if each.fua else each.kind for each in history if each.return_us is not None)
    checks = []
    for name, promise in PROMISES.items():
        own = [anomaly for anomaly in anomalies if anomaly.name == name]
        is_made = not isinstance(name, Guarantee) or name in guarantees
        observations = completed[_TESTED_BY.get(name, "read")] if is_made else 0
        reasons = [] if own or observations else ["not tried" if is_made else "not claimed"]
        model = BlockDevice(guarantees).name
        checks.append(Check(str(name), own, reasons, promise, observations, is_required=not reasons, model=model))
    failed = len(history) - completed.total()
    counts = ", ".join(f"{count:,} {kind}" for kind, count in sorted(completed.items()))
    reasons = [f"{failed} of {len(history)} requests failed"] if failed > completed.total() else []
    note = Detail(f"completed: {counts or 'nothing'}; failed or cut off: {failed:,}")
    return [*checks, Check(RUN, reasons=reasons, notes=[note])]


def find_anomalies(history: Sequence[BlockRequest], guarantees: Collection[Guarantee]) -> list[Anomaly]:
    """Return the first violation of each promise in each block. Blocks that were never written must be zeros."""
    whole = _History(history, guarantees)
    by_block = defaultdict[int, list[BlockRequest]](list)
    for request in sorted(history, key=lambda each: each.invoke_us):
        for block in range(request.block, request.block + request.count):
            by_block[block].append(request)
    anomalies: dict[tuple[int, str], Anomaly] = {}
    for block in sorted(by_block):
        for promise, requests in _Block(block, by_block[block], whole).breaches():
            text = f"broken: {PROMISES[promise]}" + ("; the read saw the initial zeros" if _START in requests else "")
            witness = tuple(each.as_operation() for each in requests if each is not _START)
            anomalies.setdefault((block, promise), Anomaly(str(promise), text, witness, f"block {block}"))
    return list(anomalies.values())


class _History:
    """The facts that span blocks, which the check of each block needs: flushes, and the writes that reads saw."""

    def __init__(self, history: Sequence[BlockRequest], guarantees: Collection[Guarantee]) -> None:
        self.guarantees = guarantees
        self._flushes = defaultdict[int, list[BlockRequest]](list)
        for request in sorted(history, key=lambda each: each.invoke_us):
            if request.kind == "flush":
                self._flushes[request.session].append(request)
        writes = {each.number: each for each in history if each.kind == "write"}
        self.latest_seen: dict[tuple[int, int], BlockRequest] = {}
        """The latest write of a session that a read saw in any block, by (read's number, session)."""
        for read in history:
            if read.is_instant and Guarantee.PREFIX in guarantees:
                seen = (writes[number] for numbers in read.seen for number in numbers if number in writes)
                for write in sorted(seen, key=lambda each: each.invoke_us):
                    self.latest_seen[read.number, write.session] = write

    def flush_between(self, change: BlockRequest, read: BlockRequest) -> BlockRequest | None:
        """Return a flush in the change's session that ran wholly between the change and the read, or None."""
        flushes = self._flushes[change.session]
        first = bisect_right(flushes, change.ended, key=lambda flush: flush.invoke_us)
        return next((flush for flush in flushes[first:] if flush.ended < read.invoke_us), None)


class _Block:
    """The requests that touch one block, in the order of their invocation."""

    def __init__(self, block: int, requests: Sequence[BlockRequest], whole: _History) -> None:
        self._whole = whole
        self._requests = requests
        self._seen = {each.number: each.seen[block - each.block] for each in requests if each.seen}
        self._writes = {each.number: each for each in requests if each.kind == "write"}
        self._erasures = [_START, *(each for each in requests if each.kind in ("zero", "trim"))]
        # a write has taken effect once a read has seen all of it, even if it is never answered
        self._ended = {each.number: each.ended for each in (_START, *requests)}
        for read in requests:
            if (write := self._seen_whole(read)) is not None:
                self._ended[write.number] = min(self._ended[write.number], read.ended)

    def breaches(self) -> Iterator[Evidence]:
        """Yield (promise, witness) for each violation in this block.

        The witness begins with the write that was seen, if there is one, and ends with the read.
        """
        for read in self._requests:
            seen = self._seen.get(read.number, ())
            if len(seen) > 1 and Guarantee.ATOMIC_BLOCKS in self._whole.guarantees:
                yield Guarantee.ATOMIC_BLOCKS, (*(self._writes[each] for each in seen if each in self._writes), read)
            for value in seen:
                if value == TORN and self._may_be_torn(read):
                    continue
                source = self._source(value, read)
                if source is None:
                    yield "no-block-from-nowhere", (read,)
                elif (evidence := self._against(source, value, read)) is not None:
                    yield evidence[0], (source, *evidence[1], read)

    def _may_be_torn(self, read: BlockRequest) -> bool:
        """Return whether the read may see a torn sector because it overlaps a change in its own session.

        Linux copies into and out of a cached page at the same time, so a read may see half of a concurrent write. The
        guarantee `atomic-blocks` forbids this.
        """
        changes = (each for each in self._requests if each.kind != "read" and each.session == read.session)
        is_concurrent = any(each.invoke_us < read.ended and read.invoke_us < each.ended for each in changes)
        return is_concurrent and Guarantee.ATOMIC_BLOCKS not in self._whole.guarantees

    def _source(self, value: int, read: BlockRequest) -> BlockRequest | None:
        """Return the latest change that can have produced the value that a read saw, or None if there is none."""
        sources = [each for each in self._erasures if value == ZEROS or (self._is_vague(each) and each.return_us)]
        sources += [self._writes[value]] if value in self._writes else []
        begun = (each for each in sources if each.invoke_us <= read.ended)
        return max(begun, key=lambda each: self._ended[each.number], default=None)

    def _against(self, source: BlockRequest, value: int, read: BlockRequest) -> Evidence | None:
        ended = self._ended[source.number]
        for later in self._requests[bisect_right(self._requests, ended, key=lambda each: each.invoke_us) :]:
            if later.invoke_us > read.ended:
                break
            if later.kind != "read":
                evidence = None if self._is_vague(later) else self._by_change(later, read)
            else:
                evidence = None if self._is_vague(source) else self._by_read(later, value, ended, read)
            if evidence is not None:
                return evidence
        return None

    def _by_change(self, change: BlockRequest, read: BlockRequest) -> Evidence | None:
        """Return the promise and the requests that oblige the read to reflect this change, or None."""
        if change.ended < read.invoke_us:
            if change.session == read.session:
                return Guarantee.TRIM_ZEROES if change.kind == "trim" else "reads-see-writes", (change,)
            if change.fua:
                return "fua", (change,)
            if (flush := self._whole.flush_between(change, read)) is not None:
                return "flush", (change, flush)
            if Guarantee.WRITE_THROUGH in self._whole.guarantees:
                return Guarantee.WRITE_THROUGH, (change,)
        survivor = self._whole.latest_seen.get((read.number, change.session))
        return (Guarantee.PREFIX, (change, survivor)) if survivor and change.ended < survivor.invoke_us else None

    def _by_read(self, earlier: BlockRequest, value: int, ended: float, read: BlockRequest) -> Evidence | None:
        """Return evidence that `read` must not see `value` because an earlier read saw it replaced, or None.

        `ended` is the time by which the value had been written, in microseconds.
        """
        if earlier.ended >= read.invoke_us or {value, TORN} & {*self._seen[earlier.number]}:
            return None
        if earlier.session == read.session:
            return "reads-never-go-back", (earlier,)
        newer = self._seen_whole(earlier)
        if Guarantee.STABLE_READS in self._whole.guarantees and newer is not None and ended < newer.invoke_us:
            return Guarantee.STABLE_READS, (newer, earlier)
        return None

    def _seen_whole(self, read: BlockRequest) -> BlockRequest | None:
        seen = self._seen.get(read.number, [])
        return self._writes.get(seen[0]) if len(seen) == 1 else None

    def _is_vague(self, change: BlockRequest) -> bool:
        """Return whether the change leaves the block's content undefined, as a trim does without `trim-zeroes`."""
        return change.kind == "trim" and Guarantee.TRIM_ZEROES not in self._whole.guarantees
