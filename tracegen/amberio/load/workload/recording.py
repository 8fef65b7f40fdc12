"""The recording of reads and writes in the history, and the limit on retries that keeps the history exact."""

from collections import Counter
from dataclasses import dataclass
from typing import Final

import msgspec

from checker.operations import Outcome
from checker.systems.amberio.operations import ObjectOperation
from tracegen.amberio.load.workload.api import Api
from tracegen.amberio.load.workload.exchange import Read, Result, TaggedConnection, Write, request_id
from tracegen.amberio.scenarios.operations import LISTS
from tracegen.core.cluster import Connection
from tracegen.core.errors import Lost, NotSent
from tracegen.core.history import Recorder

MAKES_VERSION: Final = ("put", "copy", "mark")
"""Operations that make a version, or replace the null version."""
RECENT_WRITES: Final = 16  # the length of a head's list of recent writes


class ObjectRecorder:
    """A recorder that adds operations on objects to the run's history, and keeps them in `operations` for audits.

    Each operation is recorded with the number of its client's previous operation.
    """

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self.clock = recorder.clock
        self.write_begins = recorder.write_begins
        self.operations: list[ObjectOperation] = []
        self.last_op: dict[str, int] = {}

    def record(self, operation: ObjectOperation) -> None:
        operation = msgspec.structs.replace(operation, after=self.last_op.get(operation.client, 0))
        self.last_op[operation.client] = operation.op
        self.operations.append(operation)
        self._recorder.record(operation.as_operation(), is_write=operation.write_id is not None)


async def execute_read(read: Read, api: Api, connection: Connection, recorder: ObjectRecorder) -> Result | None:
    """Execute a read once, record it in the history, and return its result.

    If there was no response, the read is recorded as failed, and None is returned.
    """
    named = TaggedConnection(connection, request_id(read.client, read.op))
    invoke_us = recorder.clock.now_us()
    result: Result | None
    try:
        result = await api.read(named, read)
    except (NotSent, Lost):
        result = None
    outcome: Outcome = "ok" if result is not None and result.outcome == "ok" else "failed"
    recorder.record(
        ObjectOperation(
            client=read.client,
            op=read.op,
            request=named.id,
            kind=read.kind,
            path=read.path,
            node=read.node,
            invoke_us=invoke_us,
            return_us=recorder.clock.now_us(),
            outcome=outcome,
            status=result.status if result else None,
            condition=read.condition.kind,
            condition_etag=read.condition.etag,
            generation=result.generation if result else None,
            etag=result.etag if result else None,
            deleted=result.deleted if result else None,
            size_bytes=result.size_bytes if result else None,
            sha256=result.sha256 if result else None,
            note=result.note if result else None,
            modified=result.modified if result else None,
            paths=result.paths if result else None,
            span=read.span,
            page=read.page if read.kind in LISTS else None,
            of_version=read.version.id if read.version else None,
            made_by=(read.version.made_by or None) if read.version else None,
            version=result.version if result else None,
            listed=result.listed if result else None,
            versions=result.versions if result else None,
        )
    )
    return result


@dataclass(frozen=True)
class SentWrite:
    """A write after its last attempt.

    Attributes:
        tried: The node of each attempt, in order.
        result: The result of the last attempt, or None if it got no response.
        is_known: Whether `result` is the write's outcome, which no earlier attempt can still change.
    """

    write: Write
    tried: tuple[str, ...]
    result: Result | None
    is_known: bool

    @property
    def known(self) -> Result | None:
        return self.result if self.is_known else None

    @property
    def outcome(self) -> Outcome:
        return self.known.outcome if self.known is not None else "unknown"

    def operation(
        self, client: str, op: int, write_id: str, invoke_us: int, return_us: int | None, api: Api
    ) -> ObjectOperation:
        """Return this write's entry for the history.

        Args:
            write_id: The id of the write that had the effect: an earlier write's, if the node took this for its retry.
            return_us: The time of the response, or None if the outcome is unknown.
        """
        write, response, known = self.write, self.result, self.known
        named = write.version or write.source_version
        return ObjectOperation(
            client=client,
            op=op,
            request=request_id(client, op),
            kind=write.kind,
            path=write.path,
            node=self.tried[-1],
            invoke_us=invoke_us,
            return_us=return_us,
            outcome=self.outcome,
            status=(response.status or None) if response else None,
            write_id=write_id,
            condition=write.condition.kind,
            condition_etag=write.condition.etag,
            condition_generation=write.condition.generation,
            generation=known.generation if known else None,
            etag=known.etag if known else None,
            deleted=known.deleted if known else None,
            size_bytes=len(write.body) if write.kind == "put" else None,
            sha256=write.sha256,
            note=known.note if known else None,
            tried=self.tried,
            of_version=write.version.id if write.version else None,
            made_by=(named.made_by or None) if named else None,
            version=known.version if known else None,
            versioned=api.is_versioned and write.kind in MAKES_VERSION,
            source=write.source,
            source_version=write.source_version.id if write.source_version else None,
            parts=write.parts,
            hold_s=write.hold_s,
            like=write.like,
            used_id=write.used_id,
            is_id_traced=api.is_id_traced,
        )


class Window:
    """A count of each path's writes, which ensures that nodes still recognize a retried write when it arrives.

    A node recognizes a write id while it is among the last `RECENT_WRITES` writes applied to its path. After that, a
    second delivery is a second write, which the history could only report as an anomaly. A request whose client has
    given up may be executed much later, for example if its node was paused. So if a write was sent twice and one
    attempt was never answered, its path accepts only a limited number of further writes. The path is then *full*, and
    clients only read it.

    All clients of a run share one instance.
    """

    def __init__(self) -> None:
        self._started: Counter[str] = Counter()
        self._unfinalized: Counter[str] = Counter()
        self._bounds: dict[str, list[int]] = {}

    def is_full(self, path: str) -> bool:
        """Return whether one more write to the path could make nodes forget a write that may still arrive again."""
        bounds = self._bounds.get(path)
        if not bounds:
            return False
        return self._started[path] >= min(bounds)

    def begin(self, path: str) -> int:
        """Count a new write to a path before it is first sent, and return the write's bound.

        Nodes are certain to recognize the write's id until the number of writes begun on the path exceeds this bound.
        """
        bound = self._started[path] + RECENT_WRITES - self._unfinalized[path]
        self._started[path] += 1
        self._unfinalized[path] += 1
        return bound

    def resolve(self, path: str) -> None:
        """Record that a write to the path has got a definite response, and so cannot take effect later."""
        self._unfinalized[path] -= 1

    def may_send_again(self, path: str, bound: int) -> bool:
        """Return whether nodes are still certain to recognize a retry of the write for which `begin` gave `bound`."""
        return self._started[path] < bound

    def hold(self, path: str, bound: int) -> None:
        """Limit the path's number of writes to `bound` until `release`, because a write with that bound is retried."""
        self._bounds.setdefault(path, []).append(bound)

    def release(self, path: str, bound: int) -> None:
        """Remove a limit that `hold` put on the path's writes, once all attempts of the retried write are answered."""
        self._bounds[path].remove(bound)
