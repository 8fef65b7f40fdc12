"""Collects, for each generation of a path, its content and the responses that showed it.

The rules about order are in order.py.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

from checker.systems.amberio.forgetting import NOTHING, Forgotten
from checker.systems.amberio.operations import ObjectOperation
from checker.verdict import Anomaly

PRECONDITION_FAILED: Final = 412
NEVER_WRITTEN: Final = 404
CONFLICT: Final = 409
GONE: Final = 410
NULL_VERSION: Final = 0
AFTER_ALL: Final = 1 << 62
MAKES_A_VERSION: Final = frozenset({"put", "copy", "mark"})


class Content(NamedTuple):
    """The content of an object or version as a response shows it. A field is None if the response lacks it."""

    deleted: bool | None
    etag: str | None = None
    sha256: str | None = None
    size_bytes: int | None = None
    note: str | None = None
    modified: str | None = None


class Generation:
    """The known facts about one generation of a path: its content, and the operations that made or saw it."""

    __slots__ = (
        "begun",
        "claimants",
        "deleted",
        "etag",
        "first_returned",
        "last_asked",
        "maker",
        "modified",
        "note",
        "scenario",
        "sha256",
        "size_bytes",
        "visitors",
    )

    def __init__(self) -> None:
        self.maker: ObjectOperation | None = None  # the write that made it, if only one can have done so
        self.begun: ObjectOperation | None = None  # of the writes that may have made it, the one invoked first
        self.claimants: list[ObjectOperation] = []  # deletes, one of which made it
        self.visitors: list[ObjectOperation] = []  # deletes of a version, one of which may have made it
        self.first_returned: ObjectOperation | None = None  # of the operations answered with it, the first to return
        self.last_asked: ObjectOperation | None = None  # of those that saw it as the current one, the last invoked
        self.scenario: ObjectOperation | None = None  # the operation that showed the following
        self.deleted: bool | None = None
        self.etag: str | None = None
        self.sha256: str | None = None
        self.size_bytes: int | None = None
        self.note: str | None = None
        self.modified: str | None = None

    @property
    def content(self) -> Content:
        return Content(self.deleted, self.etag, self.sha256, self.size_bytes, self.note, self.modified)

    def returned(self, operation: ObjectOperation) -> None:
        """Record that the operation's response named this generation, which therefore existed when it returned."""
        if self.first_returned is None or returned_us(operation) < returned_us(self.first_returned):
            self.first_returned = operation

    def seen(self, operation: ObjectOperation) -> None:
        """Record that the operation found this generation to be the current one."""
        self.returned(operation)
        if self.last_asked is None or operation.invoke_us > self.last_asked.invoke_us:
            self.last_asked = operation


class Sighting(NamedTuple):
    """A response's report that a version exists, or does not, at some generation from `first` to `last`."""

    version: int
    is_there: bool
    first: int
    last: int
    operation: ObjectOperation


def returned_us(operation: ObjectOperation) -> int:
    """Return the time at which the operation returned, or a time after all others if it never did."""
    return AFTER_ALL if operation.return_us is None else operation.return_us


class PathHistory:
    """The facts that clients' responses show about one path, and the anomalies found in them so far.

    Args:
        operations: The operations on the path, except lists.
        listed: A (generation shown for the path, list operation) pair for each list that covers the path.
        written: The SHA-256 digests of all bodies that clients put at any path.

    Attributes:
        attempts: The writes that did not fail, by write id.
        spare: The writes that may have made a generation, although it is not known which.
        currents: For each (generation, version), a read that found this version current. Version 0 is the null version.
    """

    def __init__(
        self,
        path: str,
        operations: Sequence[ObjectOperation],
        listed: Sequence[tuple[int, ObjectOperation]],
        written: frozenset[str],
        forgotten: Forgotten = NOTHING,
    ) -> None:
        self.path = path
        self.forgotten = forgotten
        self.written = written
        self.anomalies: list[Anomaly] = []
        self.generations: dict[int, Generation] = {0: Generation()}
        self.refused: list[ObjectOperation] = []
        self.attempts: defaultdict[str, list[ObjectOperation]] = defaultdict(list)
        self.failed_puts: list[ObjectOperation] = []
        self.spare: list[ObjectOperation] = []
        self.sightings: list[Sighting] = []
        self.currents: dict[tuple[int, int | None], ObjectOperation] = {}
        self.version_deletes: defaultdict[int, list[ObjectOperation]] = defaultdict(list)
        self.made_versions: dict[int, ObjectOperation] = {}
        self.has_versions = any(each.kind == "mark" or each.of_version is not None for each in operations)
        for number, operation in listed:
            self.of(number).seen(operation)
        for operation in operations:
            self._sort(operation)

    def report(self, rule: str, text: str, *operations: ObjectOperation) -> None:
        """Record an anomaly named `rule` with these operations as its witness, unless it is already recorded."""
        witness = tuple({each.id: each.as_operation() for each in operations}.values())
        if not any(each.name == rule and each.witness == witness for each in self.anomalies):
            self.anomalies.append(Anomaly(rule, text, witness, self.path))

    def of(self, number: int) -> Generation:
        """Return the record of the generation with this number, creating an empty one if necessary."""
        found = self.generations.get(number)
        if found is None:
            found = self.generations[number] = Generation()
        return found

    def show(self, number: int, shown: Content, operation: ObjectOperation) -> None:
        """Record the content that a response shows for a generation, and report any conflict with other responses."""
        generation = self.of(number)
        if generation.scenario is None:
            generation.scenario = operation
            generation.deleted, generation.etag, generation.sha256, generation.size_bytes = shown[:4]
            generation.note, generation.modified = shown.note, shown.modified
            return
        known = generation.content
        if shown == known:
            return
        for name, mine, other in zip(Content._fields, shown, known, strict=True):
            if mine is not None and other is not None and mine != other:
                self.report(
                    "one-content",
                    f"generation {number} is one thing to {operation.id} ({name} {mine}) "
                    f"and another to {generation.scenario.id} ({name} {other})",
                    operation,
                    generation.scenario,
                )
                return
        generation.deleted = shown.deleted if generation.deleted is None else generation.deleted
        generation.etag = generation.etag or shown.etag
        generation.sha256 = generation.sha256 or shown.sha256
        generation.size_bytes = shown.size_bytes if generation.size_bytes is None else generation.size_bytes
        generation.note = generation.note or shown.note
        generation.modified = generation.modified or shown.modified

    def show_version(self, version: int, shown: Content, operation: ObjectOperation) -> None:
        """Record a version's content as the content of the generation that made it, whose number is its id.

        The null version is ignored, because its id names no generation.
        """
        if version == NULL_VERSION:
            return
        self.made_versions.setdefault(version, operation)
        self.of(version).returned(operation)
        self.show(version, shown, operation)

    def _sort(self, operation: ObjectOperation) -> None:
        if operation.kind == "get":
            if operation.outcome == "ok" and operation.generation is not None:
                self._read(operation, operation.generation)
            return
        if operation.kind == "delete" and operation.of_version is not None and operation.outcome != "failed":
            self.version_deletes[operation.of_version].append(operation)
        if operation.outcome != "failed":
            self.attempts[operation.write_id or operation.id].append(operation)
        elif operation.status == PRECONDITION_FAILED or _is_other_generation(operation) or _found_nothing(operation):
            self.refused.append(operation)
        if operation.outcome == "failed" and operation.kind == "put":
            self.failed_puts.append(operation)

    def _read(self, operation: ObjectOperation, number: int) -> None:
        self.of(number).seen(operation)
        content = content_of(operation)
        if operation.of_version is None:
            if number > 0:
                self.show(number, content, operation)
            if self.has_versions or operation.version:
                self.currents.setdefault((number, operation.version), operation)
            if operation.version:
                self.sightings.append(Sighting(operation.version, True, number, number, operation))
                self.show_version(operation.version, content, operation)
        elif operation.of_version != NULL_VERSION:
            is_there = operation.version is not None
            self.sightings.append(Sighting(operation.of_version, is_there, number, number, operation))
            if is_there:
                self.show_version(operation.of_version, content, operation)


def content_of(operation: ObjectOperation) -> Content:
    return Content(
        operation.deleted, operation.etag, operation.sha256, operation.size_bytes, operation.note, operation.modified
    )


def _is_other_generation(operation: ObjectOperation) -> bool:
    return operation.condition == "generation_is" and operation.status == CONFLICT


def _found_nothing(operation: ObjectOperation) -> bool:
    """Return whether a write was refused because there is no object at its path.

    A 404 for a request that names a version or a copy's source does not count.
    """
    return operation.status == NEVER_WRITTEN and operation.source is None and operation.of_version is None
