"""The typed view of an operation on Amberio's objects, which clients record and the model `generations` checks.

When a client retries after an unknown attempt, it keeps the write id, and all attempts are one operation: from the
invocation of the first to the return of the last. This is exact, because the checked promise is that a write id takes
effect once: whichever attempt did it lies in that span. If an unknown attempt is followed by a refusal, the operation
stays unknown, as the first request may still be in flight. The same holds if a delete's retry succeeds without being
reported as a replay: a delete that changed nothing is not remembered. An unknown operation has no `return_us`.
"""

from pathlib import Path
from typing import Final, Literal

import msgspec

from checker.errors import CannotCheck
from checker.operations import Operation, Outcome, read_history
from checker.verdict import Anomaly

OperationKind = Literal["put", "get", "delete", "list", "mark", "tag", "copy", "list_versions"]
DECLINED: Final = frozenset({404, 409, 410, 412, 416})
"""The HTTP statuses with which a healthy store declines a request: no such object, or a failed condition."""
_RESULTS: Final = ("status", "generation", "version", "etag", "deleted", "modified", "paths", "listed", "versions")
_BODY: Final = ("size_bytes", "sha256", "note")
"""The fields that describe a body. They are arguments of a write, and results of a read."""


class ListedVersion(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A version or delete marker in the result of a list. Version 0 is S3's null version."""

    path: str
    version: int
    is_latest: bool
    deleted: bool
    etag: str | None


class ObjectOperation(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """A client's operation on Amberio's objects, with its request and its response.

    ETags are recorded without quotes. The fields from `span` on are not checked, but allow the operation to be
    repeated.

    Attributes:
        op: The operation's number within its client.
        kind: The type of request. A "mark" leaves a delete marker, a "tag" changes metadata but not the content, and a
            "copy" writes the object that is at `source`.
        path: The object's path, or the prefix of a list.
        node: The node that answered. If it is "", the response is not looked up in the traces (served.py).
        generation: The path's generation in the response. 0 means that the path was never written.
        deleted: Whether the object is deleted, according to an "ok" response.
        note: The metadata that a write sent with its body, or that a read returned. It is fixed for a version.
        modified: The time at which the body was written, as a read returned it. It is fixed for a version.
        paths: The (path, generation) entries of a list that reports generations.
        listed: The (path, ETag) entries of a list that does not.
        of_version: The version that a get, a delete or a tag named.
        version: The version that was read or made.
        versioned: Whether the write makes a version of its own, instead of replacing the null version.
        source_version: The version of the source that a copy named.
        parts: The number of parts in which the body was uploaded, or 0 if it was sent in one piece.
        used_id: The write id of an earlier write, if this write was sent under that id.
        is_id_traced: Whether the traces have the write id as the client sent it.
        request: The id under which `node`, and any nodes in `tried`, trace the operation's events.
        after: The number of the client's previous operation, or 0 for its first. If it is not None, the client ran one
            operation at a time, and none may be missing from the history.
        span: The first and the last byte that a get requested.
        page: The number of paths on each page of a list.
        made_by: The operation that made `of_version`, as far as the client knew.
        hold_s: The time between an upload's last part and its completion.
        like: The operation whose bytes this write sent again, or "" if it sent its own.
    """

    client: str
    op: int
    kind: OperationKind
    path: str
    node: str = ""
    invoke_us: int
    return_us: int | None
    outcome: Outcome
    status: int | None = None
    write_id: str | None = None
    condition: str = "none"
    condition_etag: str | None = None
    condition_generation: int | None = None
    generation: int | None = None
    etag: str | None = None
    deleted: bool | None = None
    size_bytes: int | None = None
    sha256: str | None = None
    note: str | None = None
    modified: str | None = None
    paths: list[tuple[str, int]] | None = None
    listed: list[tuple[str, str]] | None = None
    versions: list[ListedVersion] | None = None
    of_version: int | None = None
    version: int | None = None
    versioned: bool = False
    source: str | None = None
    source_version: int | None = None
    parts: int = 0
    used_id: str = ""
    is_id_traced: bool = True
    request: str = ""
    tried: tuple[str, ...] = ()
    after: int | None = None
    span: tuple[int, int] | None = None
    page: int | None = None
    made_by: str | None = None
    hold_s: float = 0.0
    like: str = ""

    @property
    def id(self) -> str:
        return f"{self.client}/{self.op}"

    @property
    def is_write(self) -> bool:
        return self.write_id is not None

    @property
    def sent_id(self) -> str:
        """The write id that the node received."""
        return self.used_id or self.write_id or ""

    @staticmethod
    def of(operation: Operation) -> "ObjectOperation":
        """Decode a generic operation from a history. This is the inverse of `as_operation`.

        Raises:
            CannotCheck: A field is missing or has the wrong type, or the times are impossible.
        """
        if operation.return_us is None and operation.outcome != "unknown":
            raise CannotCheck(f"operation {operation.id} is {operation.outcome} but never returned")
        if operation.return_us is not None and operation.return_us < operation.invoke_us:
            raise CannotCheck(f"operation {operation.id} returned before it was invoked")
        common = {
            "client": operation.client,
            "kind": operation.function,
            "path": operation.key,
            "node": operation.node,
            "outcome": operation.outcome,
            "invoke_us": operation.invoke_us,
            "return_us": operation.return_us if operation.outcome != "unknown" else None,
        }
        return operation.decode(ObjectOperation, operation.argument, operation.result, common)

    def as_operation(self) -> Operation:
        """Convert to the generic `Operation` that histories store. Extra fields go into its argument or result."""
        fields = msgspec.to_builtins(self)
        results = _RESULTS if self.is_write else _RESULTS + _BODY
        is_expected = self.outcome == "ok" or self.status in DECLINED
        return Operation(
            id=self.id,
            client=fields.pop("client"),
            function=fields.pop("kind"),
            key=fields.pop("path"),
            node=fields.pop("node", ""),
            outcome=fields.pop("outcome"),
            invoke_us=fields.pop("invoke_us"),
            return_us=fields.pop("return_us"),
            result={name: fields.pop(name) for name in results if name in fields},
            argument=fields,
            error="" if is_expected else f"status {self.status}" if self.status else "no response",
        )

    def anomaly(self, name: str, text: str) -> Anomaly:
        """Return an anomaly with this name and explanation, whose only witness is this operation."""
        return Anomaly(name, f"{self.id} ({self.kind}): {text}", (self.as_operation(),), self.path)

    def __str__(self) -> str:
        condition = "" if self.condition == "none" else f" if {self.condition}"
        details = (
            self.outcome,
            self.status and f"status {self.status}",
            self.generation is not None and f"generation {self.generation}",
            self.deleted and "deleted",
        )
        return f"{self.id} {self.kind}{condition}: {', '.join(detail for detail in details if detail)}"


def read_operations(run_or_file: Path) -> list[ObjectOperation]:
    """Read all operations of a history file or run directory, in file order.

    Raises:
        CannotCheck: The history cannot be read or is malformed.
    """
    return [ObjectOperation.of(operation) for operation in read_history(run_or_file).operations]
