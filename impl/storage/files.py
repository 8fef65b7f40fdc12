"""The engine `files`, which stores each record as a plain file named by its key (docs/internals/storage.md).

    files/records/<key>.rec    a record, as of the last checkpoint (keyvalue/records.py)
    files/journal/<number>     the changes of one commit since the last checkpoint
    files/checkpoint           the number of the last commit that is in `records`

A file system cannot change several files atomically, so each commit is first written as one new file in the journal. A
checkpoint writes the records, then the commit number, and only then removes the journal's files. Startup replays the
journal with a checkpoint, because a crash may have left any mixture of old and new records.

Every file is written as a whole by `Disk.write_durably`, so no file is ever torn.
"""

import errno
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import accumulate, pairwise
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from impl.base.environment import Disk
from impl.base.errors import ConfigError, Damaged, DiskFull, InternalError
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.storage.keyvalue.backend import Changes
from impl.storage.keyvalue.records import BadRecord, pack, unpack
from impl.storage.layout import replacement

CHECKPOINT_S: Final = 1.0
"""The maximum delay between a commit to the journal and the checkpoint that updates the record files."""
SUFFIX: Final = ".rec"
CHECKPOINT: Final = "checkpoint"
NAME_BYTES_MAX: Final = 200
"""The maximum length of one component of a file name, excluding suffixes.

File systems allow 255 bytes. The remainder is left for the suffixes of records and temporary files.
"""
DEPTH_MAX: Final = 16
"""The maximum number of slashes in a key that become directory levels.

Further slashes are escaped, because tools that walk directories cannot handle unlimited depth.
"""
EMPTY: Final = "%"
CONTINUED: Final = "%+"
"""The suffix of a directory name that is a fragment of a long name, which continues at the next level."""

_UNSAFE: Final = re.compile(r"[%/\x00-\x1f\x7f]|^\.(?=\.?\Z)|\.(?=(?:rec|tmp)\Z)")
_Sizes = list[tuple[str, int | None]]


def name_of(key: str) -> str:
    """Return the name of the file that stores a key, relative to the directory `records`.

    Unsafe characters are percent-encoded, and long names are split into directories. For example, the key `a/50%` is
    stored in `a/50%25.rec`.
    """
    names: list[str] = []
    for segment in key.split("/", DEPTH_MAX):
        name = _UNSAFE.sub(lambda found: f"%{ord(found[0]):02X}", segment) or EMPTY
        while len(name.encode()) > NAME_BYTES_MAX:
            start = name.encode()[: NAME_BYTES_MAX - len(CONTINUED)].decode(errors="ignore")
            names.append(start + CONTINUED)
            name = name[len(start) :]
        names.append(name)
    return "/".join(names) + SUFFIX


def key_of(name: str) -> str | None:
    """Return the key stored in a file below `records`, or None if no key has that name. Inverts `name_of`."""
    segments = name.removesuffix(SUFFIX).replace(f"{CONTINUED}/", "").split("/")
    key = "/".join("" if segment == EMPTY else unquote(segment) for segment in segments)
    try:
        return key if name_of(key) == name else None
    except UnicodeEncodeError:
        return None


class FilesBackend:
    """A `KeyValueBackend` that stores each value in a file, and uses a journal to make commits atomic.

    The constructor replays the journal. If `is_read_only` is true, it does so only in memory, and writes nothing.

    Raises:
        Damaged: The journal or the checkpoint file is corrupt or incomplete.
        ConfigError: The directory is unusable, or its file system ignores case.
        DiskFull: There is no space to initialise a new directory.
    """

    def __init__(
        self, directory: Path, disk: Disk, advanced: AdvancedSettings = ADVANCED_DEFAULTS, *, is_read_only: bool = False
    ) -> None:
        self._advanced = advanced
        self.place = directory
        self._disk = disk
        self._records = directory / "records"
        self._journal = directory / "journal"
        self._pending: dict[str, bytes | None] = {}
        self._journal_bytes = 0
        self._last = self._checkpointed = 0
        try:
            self._recover(is_read_only)
        except BadRecord as error:
            raise Damaged(f"{directory}: is damaged: {error}; {replacement(directory.parent)}") from None
        except (OSError, InternalError) as error:
            raise ConfigError(
                f"{directory}: cannot be used: {error}; check that this user may write there, and that the disk works"
            ) from None

    def all_keys(self) -> set[str]:
        with _translated():
            keys = {key for name in self._disk.names_below(self._records) if (key := key_of(name)) is not None}
        return {key for key in keys | self._pending.keys() if self._pending.get(key, b"") is not None}

    def get(self, key: str) -> bytes | None:
        pending = self._pending  # a checkpoint replaces it once the files have all of it
        if key in pending:
            return pending[key]
        with _translated():
            try:
                return self._disk.read(self._records / name_of(key))
            except (FileNotFoundError, NotADirectoryError):
                return None
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
            self._disk.read(self.place / CHECKPOINT)  # if this works, it was a bad sector and not the whole disk
            return None

    def log(self, changes: Changes) -> None:
        name = _entry(self._last + 1)
        sizes = [(key, None if value is None else len(value)) for key, value in changes.items()]
        entry = pack(name, sizes, b"".join(filter(None, changes.values())), _Sizes)
        with _translated():
            try:
                self._disk.write_durably(self._journal / name, [entry])
            except OSError as error:
                if self._disk.size_bytes(self._journal / name) is not None:
                    raise InternalError(f"the disk failed, and may have kept a commit: {error}") from error
                raise
        self._last += 1
        self._journal_bytes += len(entry)

    def apply(self, changes: Changes) -> None:
        self._pending.update(changes)

    def checkpoint_in_s(self, log_bytes_max: int | None) -> float | None:
        is_short = log_bytes_max is not None and self._journal_bytes >= log_bytes_max
        if is_short or max(len(self._pending), self._last - self._checkpointed) >= self._advanced.checkpoint_batch:
            return 0.0
        return CHECKPOINT_S if self._pending else None

    def checkpoint(self) -> None:
        if self._last > self._checkpointed:
            self._checkpoint()

    def close(self) -> None:
        return None

    def _checkpoint(self) -> None:
        files = {self._records / name_of(key): value for key, value in self._pending.items()}
        emptied = sorted({file.parent for file, value in files.items() if value is None}, reverse=True)
        with _translated():
            for file in (file for file, value in files.items() if value is None):  # first, as that frees space
                with suppress(FileNotFoundError):
                    self._disk.remove(file)
            for file, value in files.items():
                if value is not None:
                    self._disk.write_durably(file, [value])
            for directory in emptied:
                self._disk.keep_names(directory)
            self._disk.write_durably(self.place / CHECKPOINT, [pack(CHECKPOINT, self._last)])
            self._pending, self._checkpointed, self._journal_bytes = {}, self._last, 0
            for name in self._disk.names(self._journal):
                self._disk.remove(self._journal / name)
            for directory in emptied:
                self._prune(directory)

    def _prune(self, directory: Path) -> None:
        """Remove empty directories, except those that every disk has."""
        while len(directory.relative_to(self._records).parts) > 1 and self._disk.remove_if_empty(directory):
            directory = directory.parent

    def _recover(self, is_read_only: bool) -> None:
        """Replay the journal and make a checkpoint, because the files of a killed process may not be durable yet."""
        disk = self._disk
        with suppress(FileNotFoundError):
            self._last, _ = unpack(CHECKPOINT, disk.read(self.place / CHECKPOINT), int)
        self._checkpointed = self._last
        names = disk.names_below(self.place)
        if names and CHECKPOINT not in names and not all(name.endswith(".tmp") for name in names):
            raise BadRecord(f"{CHECKPOINT} is missing")
        for name in disk.names(self._journal):
            if name.isascii() and name.isdigit() and int(name) > self._checkpointed:  # a power cut brings back others
                self._redo(name)
        if is_read_only:
            return
        for name in names:
            if name.endswith(".tmp"):
                disk.remove(self.place / name)
        try:
            self._checkpoint()
        except DiskFull:
            if CHECKPOINT not in names:
                raise
            disk.keep_names(self.place)
            disk.keep_names(self._journal)
        if disk.size_bytes(self.place / CHECKPOINT.upper()) is not None:
            raise ConfigError(f"{self.place}: this file system ignores case, which keys do not; use the engine sqlite")

    def _redo(self, name: str) -> None:
        if name != _entry(self._last + 1):
            raise BadRecord(f"the journal lacks commit {self._last + 1}")
        entry = self._disk.read(self._journal / name)
        sizes, values = unpack(name, entry, _Sizes)
        spans = pairwise(accumulate((size_bytes or 0 for _, size_bytes in sizes), initial=0))
        for (key, size_bytes), (start, end) in zip(sizes, spans, strict=True):
            self._pending[key] = None if size_bytes is None else values[start:end]
        self._last += 1
        self._journal_bytes += len(entry)


def _entry(number: int) -> str:
    return f"{number:020}"


@contextmanager
def _translated() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise DiskFull(f"the disk is full: {error.strerror}; nothing was written here") from error
        raise InternalError(f"the disk failed: {error}") from error
