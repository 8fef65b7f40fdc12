"""Enumerates the states that a crash may leave on a disk, by the rules of a conservative POSIX file system.

- Synced data survives: a file's bytes and size after its fsync, and a directory's names after the directory's fsync.
  The fsync of a new file does not make its name durable.
- Any subset of the unsynced changes may survive, in any order: a name without its file's bytes, a later write without
  an earlier one, or a size without the data. A rename is atomic. A write may be torn between sectors.

There are too many subsets to try all. Before each sync and each response, `crashes` tries the following subsets of the
unsynced changes: none, all, each prefix, all but one, only one, names without bytes, bytes without names, sizes without
bytes, and all with the last write torn. The bugs that similar tools have found in other programs needed no more than
that. The enumeration itself does no I/O.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from tracegen.amberio.cluster.sim.recorder import (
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
"""The maximum number of unsynced changes, evenly spaced, from which prefixes and single-change subsets are made."""


@dataclass
class DiskImage:
    """The contents of a disk in memory. Files and directories are identified by numbers, like inodes.

    Attributes:
        names: For each directory's number, the numbers of its entries by name.
        files: The content of each file by number. A content is replaced, and never changed in place.
    """

    names: dict[int, dict[str, int]] = field(default_factory=lambda: {ROOT: {}})
    files: dict[int, bytes] = field(default_factory=dict)

    def copy(self) -> "DiskImage":
        return DiskImage({number: dict(names) for number, names in self.names.items()}, dict(self.files))

    def apply(self, changes: Iterable[Change]) -> "DiskImage":
        """Apply changes to this image in order, and return the image itself.

        A file or directory whose creation is missing from the changes is treated as empty.
        """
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
        """Return (relative path, content) for each file and directory that can be reached from the root.

        A directory has the content None, and precedes its entries.
        """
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
    """A state that a crash may leave on a disk.

    Attributes:
        after: The number of disk operations that preceded the crash.
        left: A description of the unsynced changes that survived, such as "names without bytes".
        responses: The number of responses that the workload had received.
    """

    after: int
    left: str
    responses: int
    image: DiskImage


def crashes(operations: Sequence[DiskOperation]) -> Iterator[Crash]:
    """Yield states that a crash may leave on a disk during the recorded operations. States may repeat.

    Everything before the first `Acknowledgement` counts as durable, and no crash is tried there.

    After a failed sync, a file's data is either on the disk or lost for good, and both cases are tried. The data can be
    read until the crash in either case, because the kernel treats it as written.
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
    """Return whether a sync of the file or directory with the number `synced` makes a change durable."""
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
    """Return a write reduced to its effect on the file's size. Any other change is returned as it is."""
    if isinstance(change, Write):
        return Write(change.number, change.offset + len(change.content), b"")
    return change


def _torn(write: Change) -> Iterator[Write]:
    """Yield the two halves of a write, split after whole sectors, or nothing if it is shorter than two sectors."""
    assert isinstance(write, Write)
    middle = len(write.content) // 2 // SECTOR_BYTES * SECTOR_BYTES
    if middle:
        yield Write(write.number, write.offset, write.content[:middle])
        yield Write(write.number, write.offset + middle, write.content[middle:])


def describe(operation: DiskOperation) -> str:
    """Return a phrase for messages that describes a disk operation, such as "the sync of #3"."""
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
