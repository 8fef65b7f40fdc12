"""The registry of storage engines that the setting `storage.engine` can select (docs/internals/storage.md).

To add an engine, add an entry to `ENGINES`. Add its name to `impl/config/storage.py`, and in `tracegen/amberio` to
`scenarios/scenario.py` and `targets/subsystems/store/machine.py`. The simulator can run the engine if it reaches its
files through `Disk`. An engine must keep `Batch.version`, and refuse a format that it does not know. It must pass:

- `pytest -m "deep or not deep" impl/storage/tests/test_conformance*.py`;
- `tracegen sim --target crash NAME` and `tracegen sim --target store`;
- a copy of the scenario `engine-files` with its name in `engine`.

Add a mutant for each sync that matters, such as `files-removal-not-synced`, to see that these checks would notice.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Final

from impl.base.environment import Disk, RealDisk
from impl.base.errors import AmberioError, ConfigError
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.config.tiers import ArchiveSettings
from impl.storage.early import NO_ARCHIVE
from impl.storage.engine import Engine, UnsupportedFormat
from impl.storage.files import FilesBackend
from impl.storage.keyvalue import engine as keyvalue
from impl.storage.keyvalue.engine import KeyValueEngine
from impl.storage.keyvalue.records import BadRecord
from impl.storage.layout import DATABASE, MIRRORS
from impl.storage.memory import MemoryEngine, MemoryQuota
from impl.storage.sqlite import database
from impl.storage.sqlite.engine import Sqlite


@dataclass(frozen=True)
class EngineOptions:
    """The options for opening an engine. `budget` limits the data that it stores in memory instead of on disk.

    `archive` is the section of the configuration that the conversion of an early format needs (early.py).
    """

    disk: Disk
    budget: MemoryQuota
    may_migrate: bool = True
    advanced: AdvancedSettings = ADVANCED_DEFAULTS
    archive: ArchiveSettings = NO_ARCHIVE


@dataclass(frozen=True)
class EngineType:
    """A kind of storage engine: where it stores its data, and how it is opened.

    Attributes:
        place: The name of the engine's file or directory within a data directory.
        open: Opens the engine, given the full path of `place`.
        check: Raises UnsupportedFormat if `place`, on the real file system, has an unknown format. Writes nothing.
        suffixes: The suffixes that turn `place` into the names of companion files, such as "-wal".
        is_durable: False if the engine is empty after each start. The parts of bodies are then kept in memory too.
    """

    place: str
    open: Callable[[Path, EngineOptions], Engine]
    check: Callable[[Path], None] = lambda place: None
    suffixes: tuple[str, ...] = ()
    is_durable: bool = True


def _sqlite(file: Path, opening: EngineOptions) -> Engine:
    disk = opening.disk
    return Sqlite(
        file, vfs=disk.vfs, log_pages_max=disk.log_pages_max, may_migrate=opening.may_migrate, archive=opening.archive
    )


def _files(directory: Path, opening: EngineOptions) -> Engine:
    return KeyValueEngine(
        FilesBackend(directory, opening.disk, opening.advanced),
        may_migrate=opening.may_migrate,
        archive=opening.archive,
    )


def _check_files(directory: Path) -> None:
    try:
        keyvalue.check_format(FilesBackend(directory, RealDisk(), is_read_only=True))
    except UnsupportedFormat:
        raise
    except (AmberioError, BadRecord):
        pass  # Opening the engine reports it.


ENGINES: Final[Mapping[str, EngineType]] = {
    "sqlite": EngineType(DATABASE, _sqlite, database.check_format, suffixes=("-wal", "-shm")),
    "memory": EngineType(
        "incarnation", lambda file, opening: MemoryEngine(file, opening.disk, opening.budget), is_durable=False
    ),
    "files": EngineType("files", _files, _check_files),
}


def open_engine(name: str, directory: Path, opening: EngineOptions) -> Engine:
    """Open the engine called `name` in a data directory, creating an empty database if there is none.

    Raises:
        ConfigError: The directory is unusable, or holds another engine's data. Such a disk would look empty now, and
            rolled back if the other engine were selected again.
        Damaged: The database is corrupt beyond repair.
        DiskFull: There is not enough space to open the database.
    """
    for other, kind in ENGINES.items():
        if other != name and kind.is_durable and _exists(directory / kind.place, opening.disk):
            raise ConfigError(
                f"{directory}: holds data of the engine {other}, but storage.engine is {name}; set it back, or empty "
                "the directory, and the node recovers from the other nodes (docs/internals/storage.md)"
            )
    return ENGINES[name].open(directory / ENGINES[name].place, opening)


def check_formats(directory: Path) -> None:
    """Raise UnsupportedFormat if any database in a data directory, even a mirror, has an unknown format.

    Nothing is written. The other files of a data directory have no number of their own, so call this function before
    reading or writing any of them.
    """
    mirrors: list[Path] = []
    with suppress(OSError):
        mirrors = sorted((directory / MIRRORS).iterdir())
    for each in (directory, *mirrors):
        for kind in ENGINES.values():
            kind.check(each / kind.place)


def quarantine(name: str, directory: Path, why: str, disk: Disk) -> Path:
    """Rename the files of the engine `name` so that the node treats the disk as empty, and return the new path.

    `why` becomes a suffix of the new name, as in `registers.db.damaged`.
    """
    kind = ENGINES[name]
    names = (directory / f"{kind.place}.{why}{f'-{number}' if number > 1 else ''}" for number in count(1))
    kept = next(each for each in names if not disk.names_below(each))  # a file is replaced; a directory cannot be
    for suffix in ("", *kind.suffixes):  # SQLite deletes a log without a database, but not the other way round
        with suppress(FileNotFoundError):
            disk.move(directory / f"{kind.place}{suffix}", Path(f"{kept}{suffix}"))
    return kept


def exists(name: str, directory: Path, disk: Disk) -> bool:
    """Return whether a directory has files of the engine `name`. Raises ConfigError if it cannot be read."""
    return _exists(directory / ENGINES[name].place, disk)


def remove(name: str, directory: Path, disk: Disk) -> None:
    """Durably delete the files of the engine `name` from a directory. Raises OSError."""
    kind = ENGINES[name]
    for suffix in ("", *kind.suffixes):
        disk.remove_all(directory / f"{kind.place}{suffix}")
    disk.keep_names(directory)


def size_bytes(name: str, directory: Path, disk: Disk) -> int:
    """Return the size of the main file or directory of the engine `name`, which excludes the parts of bodies.

    The call blocks, and may raise OSError.
    """
    place = directory / ENGINES[name].place
    files = [place / each for each in disk.names_below(place)] or [place]
    return sum(disk.size_bytes(file) or 0 for file in files)


def _exists(place: Path, disk: Disk) -> bool:
    try:
        return disk.size_bytes(place) is not None or bool(disk.names_below(place))
    except OSError as error:
        raise ConfigError(f"{place}: cannot be read: {error.strerror}; check that the disk works") from None
