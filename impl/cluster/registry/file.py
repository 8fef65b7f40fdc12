"""The embedded registry's file in a node's data directory: written atomically, and synced before it is linked.

With another registry it is this node's copy, with which it starts while that one is down.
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


class DirectoryFile:
    """`cluster.json` in `directory`, which is made if it is missing."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._file = directory / NAME

    @property
    def name(self) -> str:
        return str(self._file)

    def read(self) -> bytes | None:
        """The content, or None if it was never written. Raises ConfigError if it cannot be read."""
        try:
            return self._file.read_bytes()
        except FileNotFoundError:
            return None
        except OSError as error:
            raise ConfigError(f"{self._file}: cannot be read: {error.strerror}; check disks[].path") from None

    def create(self, record: bytes) -> tuple[bytes, bool]:
        """See `agreement.Registry`. A temporary file, fsync, a link to it, fsync of the directory."""
        try:
            make_directory_durably(self._directory)
            with tempfile.NamedTemporaryFile(dir=self._directory, prefix=NAME, suffix=".tmp") as file:
                file.write(record)
                file.flush()
                os.fsync(file.fileno())
                try:
                    os.link(file.name, self._file)  # unlike a rename, it does not replace what is there
                except FileExistsError:
                    return self._file.read_bytes(), False
            directory = os.open(self._directory, os.O_RDONLY | os.O_DIRECTORY)
            try:
                os.fsync(directory)
            finally:
                os.close(directory)
        except OSError as error:
            raise ConfigError(f"{self._file}: cannot be written: {error.strerror}; check disks[].path") from None
        return record, True

    def read_intact(self) -> bytes | None:
        """The content, or None if it is missing, cannot be read, or is not JSON."""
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
    """A copy of the file on each disk of a node, so that the configuration survives while one disk is left."""

    def __init__(self, directories: Sequence[Path]) -> None:
        self._files = [DirectoryFile(directory) for directory in directories]

    @property
    def name(self) -> str:
        return self._files[0].name

    def read(self) -> bytes | None:
        """The content, or None if it was never written to any disk. Raises ConfigError if no copy can be read.

        Disks without an intact copy get one, as the others may be gone at the next start. A disk that fails at this
        must not keep the node from starting with the others.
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
        """See `agreement.Registry`; an existing copy on any disk wins."""
        if (before := self.read()) is not None:
            return before, False
        created = [file.create(record) for file in self._files]
        return created[0]
