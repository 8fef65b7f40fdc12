"""Reads a run's history.ndjson: what clients asked, when, and how they were answered.

This is the checker's own view: only the fields that checker/history/amberio judges, so that other harnesses can write
them too. Times are microseconds on one clock; `return_us` is None for an operation whose outcome is unknown. An
operation is one line, from its first attempt's invoke to its last one's return, however often it was sent.
"""

from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import Literal, TypeVar

import msgspec

from checker.errors import CannotCheck

HISTORY = "history.ndjson"
DECLINED = frozenset({404, 409, 410, 412, 416})
"""The statuses with which a healthy store says no: the object is not there, or a condition does not hold."""
Line = TypeVar("Line")


class ListedVersion(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A version or delete marker, as listed. Version 0 is the null version."""

    path: str
    version: int
    is_latest: bool
    deleted: bool
    etag: str | None


class Operation(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One operation of one client. Generation 0 means never written; `deleted` is the state in an `ok` answer.

    A `mark` leaves a delete marker, a `tag` changes the metadata beside the content, a `copy` writes what is at
    `source`. `of_version` is the version that a get, a delete or a tag named, `version` the one that was read or made;
    `source_version` is the version that a copy named; `versioned` means that the write makes a version of its own. A
    list has `paths` with generations, or `listed` paths with etags.

    `node` is the one that answered; if it is empty, the answer is not looked up in the traces (history/served.py).
    `note` is the metadata that a write sent with its body, or that a read returned; `modified` is when the body was
    written, as returned to a read. Neither changes during the life of a version.

    `parts` is the number of parts in which a body was uploaded, 0 if in one piece. `used_id` is the write id of an
    earlier write, if this one was sent under it; `is_id_traced` says whether the traces have write ids as clients send
    them. `request` is the id under which the nodes that it was sent to (`node`, and any in `tried`) trace its events.

    `after` is the number of the client's previous operation, 0 for its first. If it is given, the client did one thing
    at a time, and none of its lines may be missing.
    """

    client: str
    op: int
    kind: Literal["put", "get", "delete", "list", "mark", "tag", "copy", "list_versions"]
    path: str
    node: str = ""
    invoke_us: int
    return_us: int | None
    outcome: Literal["ok", "failed", "unknown"]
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


def describe_outcomes(operations: Iterable[Operation]) -> str:
    """Count the operations by outcome, in words. A failed one was either declined (DECLINED) or met an error."""
    counts = Counter(
        "declined" if each.outcome == "failed" and each.status in DECLINED else each.outcome for each in operations
    )
    return (
        f"{counts['ok']:,} ok, {counts['declined']:,} declined (unmet condition, not found), "
        f"{counts['failed']:,} with an error, {counts['unknown']:,} unknown"
    )


def read_operations(run: Path) -> list[Operation]:
    """All operations of a run, in file order. Raises CannotCheck, naming file and line, if anything is malformed."""
    path = run / HISTORY
    operations = read_history(run, Operation)
    for number, operation in enumerate(operations, 1):
        if operation.return_us is None and operation.outcome != "unknown":
            raise CannotCheck(f"{path}:{number}: {operation.id} is {operation.outcome} but never returned")
        if operation.return_us is not None and operation.return_us < operation.invoke_us:
            raise CannotCheck(f"{path}:{number}: {operation.id} returned before it was invoked")
    return operations


def read_history(run: Path, kind: type[Line]) -> list[Line]:
    """The lines of a run's history, as values of any type that msgspec decodes. Raises CannotCheck."""
    return read_lines(run / HISTORY, kind, "a run's clients write it")


def read_lines(path: Path, kind: type[Line], if_missing: str) -> list[Line]:
    """The lines of a JSON file. Raises CannotCheck, naming the line, or with this hint if there is no such file."""
    try:
        text = path.read_bytes()
    except OSError as error:
        raise CannotCheck(f"{path}: {error.strerror}; {if_missing}") from error
    try:
        return msgspec.json.Decoder(kind).decode_lines(text)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        raise CannotCheck(_first_fault(path, text, kind)) from None


def _first_fault(path: Path, text: bytes, kind: type[Line]) -> str:
    decode = msgspec.json.Decoder(kind).decode
    for number, line in enumerate(text.split(b"\n"), 1):
        try:
            if line.strip():
                decode(line)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            return f"{path}:{number}: {error}"
    return f"{path}: not lines of JSON"
