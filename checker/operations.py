"""The history of any run: the operations of clients and the faults that were injected, as lines of history.ndjson.

Times are microseconds on one monotonic clock that all clients share. Lines may be in any order. A model may decode
operations into a typed view of its own, as those in checker/systems/amberio, s3 and blocks.py do.
"""

import json
import math
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, pairwise
from pathlib import Path
from typing import Any, Final, Literal, TypeVar

import msgspec

from checker.errors import CannotCheck
from checker.support.text import read_lines, require_shallow
from checker.support.untrusted import is_truncated

HISTORY_FILE: Final = "history.ndjson"
VALUE_CHARACTERS_MAX: Final = 160
STEP_CHARACTERS_MAX: Final = 60

Outcome = Literal["ok", "failed", "unknown"]
_View = TypeVar("_View")


class Operation(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True, gc=False, tag="operation"
):
    """A client's request and its outcome, as recorded in a history.

    Attributes:
        id: An identifier that is unique in the history.
        function: The kind of request, such as "read". The consistency model defines the functions.
        argument: The function's argument, as a JSON value that the model defines.
        result: The function's result, as a JSON value that the model defines.
        outcome: "ok" if the operation took effect between `invoke_us` and `return_us`. "failed" if it certainly had no
            effect, and never will. "unknown" if it may take effect at any time after `invoke_us`, or never.
        invoke_us: The time of the request, on a monotonic clock that all clients share.
        return_us: The time of the response. If the outcome is unknown, the time at which the client gave up, or None.
        node: The node that received the request. It is only shown in reports.
        error: An error message, which is only shown in reports. A failed operation without a message was declined, as a
            healthy system does if a condition does not hold.
        source_line: The line at which the operation begins, if it was read from a file of another format.
    """

    id: int | str
    client: str
    function: str
    key: str = ""
    argument: Any = None
    result: Any = None
    outcome: Outcome
    invoke_us: int
    return_us: int | None = None
    node: str = ""
    error: str = ""
    source_line: int = 0

    @property
    def latest_us(self) -> float:
        """The latest time at which the operation can take effect: its return, or infinity if its outcome is unknown."""
        return math.inf if self.return_us is None or self.outcome == "unknown" else self.return_us

    def decode(self, view: type[_View], *parts: Any) -> _View:
        """Merge the JSON objects `parts`, such as the argument and the result, and convert them to the type `view`.

        Later parts override earlier ones, and None is skipped. Raises CannotCheck, with this operation's id, if the
        fields do not fit the type.
        """
        fields: dict[str, object] = {}
        try:
            for part in filter(None, parts):
                fields.update(part)
            return msgspec.convert(fields, view)
        except (msgspec.ValidationError, TypeError, ValueError) as error:
            raise CannotCheck(f"operation {self.id}: {error}") from None

    def __str__(self) -> str:
        if self.function == "txn" and self.outcome == "ok" and isinstance(self.result, list):
            return f"#{self.id} txn " + ", ".join(brief(step, STEP_CHARACTERS_MAX) for step in self.result)
        call = f"#{self.id} {self.function}" + ("" if self.argument is None else f" {brief(self.argument)}")
        if self.outcome != "ok":
            return f"{call}: {self.outcome}" + (f" ({self.error[:VALUE_CHARACTERS_MAX]})" if self.error else "")
        return f"{call}: ok" if self.result is None and self.argument is not None else f"{call} → {brief(self.result)}"


class Fault(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True, tag="fault"):
    """The record of an injected fault, for the timeline in reports. Consistency models never see faults.

    Attributes:
        kind: A category that groups faults with different names.
        preset: A more specific name of the kind, such as "kill_all" for a "kill" of every node, or "".
        end_us: The time at which the fault was healed, on the history's clock, or None if it never was.
        links: The affected network links, as (source node, destination node).
        detail: The observation of the probe that tested whether the fault took effect.
        overlapping: The number of operations during the fault, or None if they were not counted.
    """

    name: str
    kind: str = ""
    preset: str = ""
    start_us: int
    end_us: int | None = None
    nodes: tuple[str, ...] = ()
    links: tuple[tuple[str, str], ...] = ()
    detail: str = ""
    took_effect: bool = True
    overlapping: int | None = None
    held_s: float = 0.0
    """The time from injection until healing began, for a fault that the runner could extend. Otherwise 0."""
    event: str = ""
    """The kind of trace event at which the fault was injected into real nodes, if any."""
    late_ms: int | None = None
    """An upper bound on the time from that event until the fault was in place."""

    def __str__(self) -> str:
        targets = self.nodes or map("→".join, self.links)
        return " ".join((self.kind or self.name, *targets)) + ("" if self.took_effect else " (no effect)")


class History(msgspec.Struct, frozen=True):
    """The clients' operations and the injected faults of one run, each in any order."""

    operations: Sequence[Operation]
    faults: Sequence[Fault] = ()


def brief(value: object, characters_max: int = VALUE_CHARACTERS_MAX) -> str:
    """Return a value as JSON text. If the text is longer than `characters_max`, an ellipsis replaces its middle."""
    text = json.dumps(value, ensure_ascii=False, default=repr)
    if len(text) <= characters_max:
        return text
    head, tail = text[: characters_max // 2], text[-characters_max // 2 :]
    return f"{head.rsplit(' ', 1)[0]} … {tail.split(' ', 1)[-1]}"  # half a number would mislead


def describe_outcomes(operations: Iterable[Operation]) -> str:
    """Return one line of text that counts the operations that were ok, declined, failed with an error, or unknown."""
    counts = Counter("declined" if each.outcome == "failed" and not each.error else each.outcome for each in operations)
    return (
        f"{counts['ok']:,} ok, {counts['declined']:,} declined (unmet condition, not found), "
        f"{counts['failed']:,} with an error, {counts['unknown']:,} unknown"
    )


def encode_line(record: Operation | Fault) -> bytes:
    """Encode an operation or a fault as one JSON line of a history file, including the newline.

    A recorder that may crash should write each operation twice with the same id: as "unknown" without `return_us`
    before it is sent, and again with its outcome. `read_history` keeps the line with the outcome.
    """
    return msgspec.json.encode(record) + b"\n"


def write_history(history: History, file: Path) -> None:
    """Write all operations and faults of a history to a file as JSON lines, replacing the file's contents."""
    with file.open("wb") as out:
        out.writelines(map(encode_line, history.operations))
        out.writelines(map(encode_line, history.faults))


def read_history(run_or_file: Path, deadline_s: float = math.inf) -> History:
    """Read a history from a file, or from history.ndjson if the path is a run directory.

    A last line that a crash has cut short is ignored. If an operation was written both before and after it completed,
    the line with the outcome is used.

    Raises:
        CannotCheck: The file is unreadable, a line is malformed, two operations share an id, or reading takes longer
            than `deadline_s` seconds. The message names the offending line.
    """
    file = run_or_file / HISTORY_FILE if run_or_file.is_dir() else run_or_file
    return parse_history(history_lines(file, deadline_s), file)


def history_lines(file: Path, deadline_s: float) -> Iterator[str]:
    """Yield the lines of a history in any format, as `read_lines` does. Raises CannotCheck after `deadline_s`."""
    if not file.exists():
        raise CannotCheck(f"{file}: No such file or directory; name a history file, or a run directory that has one")
    end = time.monotonic() + deadline_s
    for number, line in enumerate(read_lines(file), 1):
        if time.monotonic() > end:
            raise CannotCheck(f"the deadline passed at line {number:,} of {file}; use a longer --deadline")
        yield line


def parse_history(lines: Iterable[str], file: Path, numbers: dict[int | str, int] | None = None) -> History:
    """Return the history in the `history_lines` of a file, as `read_history` describes it.

    If `numbers` is given, it gets the last line of each operation, by the operation's id.
    """
    operations: dict[int | str, Operation] = {}
    faults = []
    for number, (line, following) in enumerate(pairwise(chain(lines, [None])), 1):
        if not line or line.isspace():
            continue
        require_shallow(line, file, number)
        try:
            record = _decode(line, is_last=following is None)
            if isinstance(record, Fault):
                faults.append(record)
            elif record is not None:
                earlier = operations.get(record.id)
                operations[record.id] = record if earlier is None else _completed(earlier, record)
                if numbers is not None:
                    numbers[record.id] = number
        except (msgspec.DecodeError, ValueError) as error:
            raise CannotCheck(f"{file}:{number}: {error}; docs/verify/histories.md describes the format") from None
    return History(list(operations.values()), faults)


class _Tag(msgspec.Struct):
    type: str = "operation"


_OPERATION: Final = msgspec.json.Decoder(Operation)


def _decode(line: str, *, is_last: bool) -> Operation | Fault | None:
    try:
        try:
            return _OPERATION.decode(line)
        except msgspec.ValidationError:
            if msgspec.json.decode(line, type=_Tag).type != "fault":
                raise
            return msgspec.json.decode(line, type=Fault)
    except msgspec.DecodeError as error:
        if is_last and is_truncated(line.encode(), error):
            return None
        raise


def _completed(one: Operation, other: Operation) -> Operation:
    """Return whichever of an operation's two records has the outcome. Raises ValueError if they are not such a pair."""
    is_same = (one.client, one.function, one.key) == (other.client, other.function, other.key)
    for pending, completed in ((one, other), (other, one)):
        if is_same and pending.outcome == "unknown" and pending.return_us is None:
            return completed
    raise ValueError(f"two operations have the id {one.id}")
