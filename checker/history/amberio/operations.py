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
"""The statuses with which a healthy store says no: the object is not there, or a condition does not hold."""
_RESULTS: Final = ("status", "generation", "version", "etag", "deleted", "modified", "paths", "listed", "versions")
_BODY: Final = ("size_bytes", "sha256", "note")
"""Arguments of a write, and results of a read."""


class ListedVersion(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A version or delete marker, as listed. Version 0 is the null version."""

    path: str
    version: int
    is_latest: bool
    deleted: bool
    etag: str | None


class ObjectOperation(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """One operation of one client. Generation 0 means never written; `deleted` is the state in an `ok` answer.

    A `mark` leaves a delete marker, a `tag` changes the metadata beside the content, a `copy` writes what is at
    `source`. `of_version` is the version that a get, a delete or a tag named, `version` the one that was read or made;
    `source_version` is the version that a copy named; `versioned` means that the write makes a version of its own. A
    list has `paths` with generations, or `listed` paths with etags.

    `node` is the one that answered; if it is empty, the response is not looked up in the traces (served.py).
    `note` is the metadata that a write sent with its body, or that a read returned; `modified` is when the body was
    written, as returned to a read. Neither changes during the lifetime of a version.

    `parts` is the number of parts in which a body was uploaded, 0 if in one piece. `used_id` is the write id of an
    earlier write, if this one was sent under it; `is_id_traced` says whether the traces have write ids as clients send
    them. `request` is the id under which the nodes that it was sent to (`node`, and any in `tried`) trace its events.

    `after` is the number of the client's previous operation, 0 for its first. If it is given, the client did one thing
    at a time, and none of its lines may be missing.

    The remaining fields are not checked, but allow the operation to be repeated. `span` is the first and last byte
    that a get requested, `page` the number of paths per page, and `made_by` the operation that made `of_version`, as
    far as the client knew. An upload was completed `hold_s` after its last part. `like` is the operation whose bytes
    it sent, "" for its own. ETags have no quotes.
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
        """The inverse of `as_operation`. Raises CannotCheck."""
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
        """The line of the history. The fields that an Operation lacks are its result or its argument."""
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
        """An anomaly of which this operation is the only witness."""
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
    """All operations of a history, in file order. Raises CannotCheck."""
    return [ObjectOperation.of(operation) for operation in read_history(run_or_file).operations]
