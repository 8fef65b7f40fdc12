"""The states that a crash may leave on a disk, by the rules of a conservative POSIX file system. Pure.

- Synced data is there: a file's bytes and size after its fsync, a directory's names after the directory's fsync. The
  fsync of a new file does not make its name durable.
- Of the rest, any subset may be there, in any order: a name without its file's bytes, a later write without an earlier
  one, a size without the data. A rename is atomic; a write may be torn between sectors.

There are too many subsets to try all. Before each sync and each response, `crashes` tries these of the unsynced
changes: none, all, each prefix, all but one, only one, names without bytes, bytes without names, sizes without bytes,
and the last write torn. The bugs that such tools found elsewhere needed no more than that.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from tracegen.systems.amberio.sim.recorder import (
    ROOT,
    Acknowledgement,
    Change,
    Create,
    DiskOperation,
    Remove,
    Rename,
    Sync,
    Truncate,
    Write,
)

SECTOR_BYTES: Final = 512
POSITIONS_MAX: Final = 8
"""If there are many changes, only this many, evenly spaced, are used for the prefixes and the single changes."""


@dataclass
class DiskImage:
    """The content of a disk: directory -> name -> number, and number -> bytes. Bytes are never changed in place."""

    names: dict[int, dict[str, int]] = field(default_factory=lambda: {ROOT: {}})
    files: dict[int, bytes] = field(default_factory=dict)

    def copy(self) -> "DiskImage":
        return DiskImage({number: dict(names) for number, names in self.names.items()}, dict(self.files))

    def apply(self, changes: Iterable[Change]) -> "DiskImage":
        """Apply these changes in order. If the creation of a file or directory is lost, it is treated as new."""
        for change in changes:
            match change:
                case Create(number, parent, name, is_directory):
                    self._directory(parent)[name] = number
                    if is_directory:
                        self._directory(number)
                case Rename(number, old_parent, old, parent, name):
                    if self._directory(old_parent).get(old) == number:
                        del self.names[old_parent][old]
                    self._directory(parent)[name] = number
                case Remove(parent, name):
                    self._directory(parent).pop(name, None)
                case Write(number, offset, content):
                    before = self.files.get(number, b"").ljust(offset, b"\0")
                    self.files[number] = before[:offset] + content + before[offset + len(content) :]
                case Truncate(number, size_bytes):
                    self.files[number] = self.files.get(number, b"")[:size_bytes].ljust(size_bytes, b"\0")
        return self

    def contents(self) -> tuple[tuple[str, bytes | None], ...]:
        """All named files and directories, each directory before its content; None instead of bytes for a directory."""
        return tuple(self._below(ROOT, ""))

    def _below(self, directory: int, at: str) -> Iterator[tuple[str, bytes | None]]:
        for name, number in sorted(self.names[directory].items()):
            if number in self.names:
                yield at + name, None
                yield from self._below(number, f"{at}{name}/")
            else:
                yield at + name, self.files.get(number, b"")

    def write_to(self, directory: Path) -> None:
        """Write the files into an empty directory."""
        for path, content in self.contents():
            if content is None:
                (directory / path).mkdir()
            else:
                (directory / path).write_bytes(content)

    def _directory(self, number: int) -> dict[str, int]:
        return self.names.setdefault(number, {})


@dataclass(frozen=True)
class Crash:
    """A state that a crash may leave: after how many operations and responses, and which changes survive."""

    after: int
    left: str
    responses: int
    image: DiskImage


def crashes(operations: Sequence[DiskOperation]) -> Iterator[Crash]:
    """The states that a crash may leave after the first mark; some may be repeated.

    After a failed sync of a file, its data is either on the disk or lost for good, although it can be read until the
    crash, because the kernel treats it as written. Both cases are tried.
    """
    yield from _crashes(operations, is_failure_loss=False)
    if any(isinstance(operation, Sync) and operation.has_failed for operation in operations):
        yield from _crashes(operations, is_failure_loss=True)


def _crashes(operations: Sequence[DiskOperation], *, is_failure_loss: bool) -> Iterator[Crash]:
    durable = DiskImage()
    pending: list[Change] = []
    responses = -1
    for after, operation in enumerate((*operations, Acknowledgement(-1))):
        if not isinstance(operation, Sync | Acknowledgement):
            pending.append(operation)
            continue
        if responses >= 0:
            for left, changes in _subsets(pending):
                yield Crash(after, left, responses, durable.copy().apply(changes))
        if isinstance(operation, Acknowledgement):
            if responses < 0:  # this existed before the workload began
                durable.apply(pending)
                pending.clear()
            responses = operation.count
        else:
            kept = [change for change in pending if _is_kept(change, operation.number)]
            is_file = any(isinstance(change, Write | Truncate) for change in kept)
            if operation.has_failed and not is_file:
                continue  # names are as uncertain as before
            if not (operation.has_failed and is_failure_loss):
                durable.apply(kept)
            pending = [change for change in pending if not _is_kept(change, operation.number)]


def _is_kept(change: Change, synced: int) -> bool:
    """Does a sync of this file or directory make the change durable?"""
    return synced == (change.number if isinstance(change, Write | Truncate) else change.parent)


def _subsets(pending: Sequence[Change]) -> Iterator[tuple[str, Sequence[Change]]]:
    yield "nothing that was not synced", ()
    if not pending:
        return
    yield "everything", pending
    step = -(-len(pending) // POSITIONS_MAX)
    for place in range(0, len(pending), step):
        change = pending[place]
        yield f"{place} changes of {len(pending)}", pending[:place]
        yield f"everything but {describe(change)}", (*pending[:place], *pending[place + 1 :])
        yield f"nothing but {describe(change)}", (change,)
    yield "names without bytes", [change for change in pending if not isinstance(change, Write | Truncate)]
    yield "bytes without names", [change for change in pending if isinstance(change, Write | Truncate)]
    yield "sizes without bytes", [_blank(change) for change in pending]
    last = max((place for place, change in enumerate(pending) if isinstance(change, Write)), default=None)
    if last is not None:
        for half, torn in zip(("first", "second"), _torn(pending[last]), strict=False):
            yield f"the {half} half of {describe(pending[last])}", (*pending[:last], torn, *pending[last + 1 :])


def _blank(change: Change) -> Change:
    """For a write, only its effect on the file's size."""
    if isinstance(change, Write):
        return Write(change.number, change.offset + len(change.content), b"")
    return change


def _torn(write: Change) -> Iterator[Write]:
    """Both halves of a write, split at a sector; none if it is too short."""
    assert isinstance(write, Write)
    middle = len(write.content) // 2 // SECTOR_BYTES * SECTOR_BYTES
    if middle:
        yield Write(write.number, write.offset, write.content[:middle])
        yield Write(write.number, write.offset + middle, write.content[middle:])


def describe(operation: DiskOperation) -> str:
    """A description of an operation."""
    match operation:
        case Create(number, _, name):
            return f"the new name {name} of #{number}"
        case Rename(number, _, old, _, name):
            return f"the rename of #{number} from {old} to {name}"
        case Remove(_, name):
            return f"the removal of {name}"
        case Write(number, offset, content):
            return f"the write of {len(content)} bytes at {offset} of #{number}"
        case Truncate(number, size_bytes):
            return f"the truncation of #{number} to {size_bytes} bytes"
        case Sync(number):
            return f"the sync of #{number}"
        case Acknowledgement(count):
            return f"answer {count}"
