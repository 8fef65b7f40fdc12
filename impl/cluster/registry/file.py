"""The file `cluster.json`, which holds the cluster record in a node's data directories.

With the embedded registry, this file is the registry. With an external registry, the file is a copy that lets the node
start while the registry is down.
"""

import json
import os
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog

from impl.base.environment import make_directory_durably
from impl.base.errors import ConfigError

NAME: Final = "cluster.json"

log = structlog.get_logger(__name__)


def create_once(path: Path, content: bytes) -> bool:
    """Write a private file atomically and durably unless it exists, and return whether it is new. Raises OSError."""
    make_directory_durably(path.parent)
    with tempfile.NamedTemporaryFile(dir=path.parent, prefix=path.name, suffix=".tmp") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
        try:
            os.link(file.name, path)  # unlike a rename, it does not replace what is there
        except FileExistsError:
            return False
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
    return True


class DirectoryFile:
    """The cluster record in the file `cluster.json` of one directory, which is created on the first write."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._file = directory / NAME

    @property
    def name(self) -> str:
        return str(self._file)

    def read(self) -> bytes | None:
        """Return the file's content, or None if it does not exist. Raises ConfigError if it cannot be read."""
        try:
            return self._file.read_bytes()
        except FileNotFoundError:
            return None
        except OSError as error:
            raise ConfigError(f"{self._file}: cannot be read: {error.strerror}; check disks[].path") from None

    def create(self, record: bytes) -> tuple[bytes, bool]:
        """Write the file atomically and durably unless it exists, and return its content and whether it is new.

        Raises:
            ConfigError: The file cannot be written.
        """
        try:
            return (record, True) if create_once(self._file, record) else (self._file.read_bytes(), False)
        except OSError as error:
            raise ConfigError(f"{self._file}: cannot be written: {error.strerror}; check disks[].path") from None

    def read_intact(self) -> bytes | None:
        """Return the file's content, or None if the file is missing, unreadable or not valid JSON."""
        with suppress(ConfigError, ValueError):
            if (content := self.read()) is not None:
                json.loads(content)
                return content
        return None

    def restore(self, record: bytes) -> None:
        """Write the file in place of one that is missing or damaged. Raises ConfigError."""
        with suppress(OSError):
            self._file.unlink()
        self.create(record)


class EveryDisk:
    """A `ClusterFile` with a copy of the cluster record on each disk, so that it survives while any disk does."""

    def __init__(self, directories: Sequence[Path]) -> None:
        self._files = [DirectoryFile(directory) for directory in directories]

    @property
    def name(self) -> str:
        return self._files[0].name

    def read(self) -> bytes | None:
        """Return the cluster record, or None if no disk has one, and repair missing or damaged copies.

        Copies are repaired because the other disks may be gone at the next start. A failed repair is only logged, so
        that the node can start with its other disks. If all copies are damaged, a damaged one is returned.

        Raises:
            ConfigError: No copy is intact, and one cannot be read.
        """
        intact = {file: file.read_intact() for file in self._files}
        if (content := next(filter(None, intact.values()), None)) is None:
            return next((damaged for file in self._files if (damaged := file.read()) is not None), None)
        for file in (file for file, own in intact.items() if own is None):
            try:
                file.restore(content)
            except ConfigError as error:
                log.warning("a disk has no copy of the cluster's configuration", reason=str(error))
        return content

    def create(self, record: bytes) -> tuple[bytes, bool]:
        """Write the record to all disks unless any has one, and return the stored record and whether it is new."""
        if (before := self.read()) is not None:
            return before, False
        created = [file.create(record) for file in self._files]
        return created[0]
