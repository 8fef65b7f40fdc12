"""Carries out and records one read, of a client or among the final reads."""

import msgspec

from checker.history.amberio.operations import ObjectOperation
from checker.operations import Outcome
from tracegen.core.cluster import Connection
from tracegen.core.errors import Lost, NotSent
from tracegen.core.history import Recorder
from tracegen.systems.amberio.operations import LISTS
from tracegen.systems.amberio.workload.api import Api
from tracegen.systems.amberio.workload.asked import Read
from tracegen.systems.amberio.workload.named import Named, request_id
from tracegen.systems.amberio.workload.shapes import Result


class ObjectRecorder:
    """Records operations on objects, each with the number of its client's previous one, and keeps them for audits."""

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


async def execute(read: Read, api: Api, connection: Connection, recorder: ObjectRecorder) -> Result | None:
    """Carry out a read and record it. Returns None if there was no answer; it is then recorded as failed."""
    named = Named(connection, request_id(read.client, read.op))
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
