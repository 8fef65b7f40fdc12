"""The engines to choose from with `storage.engine`, and how each is opened on a data directory.

See docs/internals/engines.md.

A new engine adds a row to `ENGINES`, and its name to `impl/config/storage.py`.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Final

from impl.base.environment import Disk
from impl.base.errors import ConfigError
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.storage.engine import Engine
from impl.storage.files import FilesBackend
from impl.storage.keyvalue.engine import KeyValueEngine
from impl.storage.layout import DATABASE
from impl.storage.memory import MemoryEngine, MemoryQuota
from impl.storage.sqlite.engine import Sqlite


@dataclass(frozen=True)
class EngineOptions:
    """The options for opening an engine. `budget` is for what it keeps in memory instead of on the disk."""

    disk: Disk
    budget: MemoryQuota
    may_migrate: bool = True
    advanced: AdvancedSettings = ADVANCED_DEFAULTS


@dataclass(frozen=True)
class EngineType:
    """An engine. It is at `place` in a data directory, and in the files beside it that have these `suffixes`.

    Unless it `is_durable`, each start finds it empty, and the parts of bodies are in memory, too.
    """

    place: str
    open: Callable[[Path, EngineOptions], Engine]
    suffixes: tuple[str, ...] = ()
    is_durable: bool = True


def _sqlite(file: Path, opening: EngineOptions) -> Engine:
    disk = opening.disk
    return Sqlite(file, vfs=disk.vfs, log_pages_max=disk.log_pages_max, may_migrate=opening.may_migrate)


ENGINES: Final[Mapping[str, EngineType]] = {
    "sqlite": EngineType(DATABASE, _sqlite, suffixes=("-wal", "-shm")),
    "memory": EngineType(
        "incarnation", lambda file, opening: MemoryEngine(file, opening.disk, opening.budget), is_durable=False
    ),
    "files": EngineType(
        "files", lambda directory, opening: KeyValueEngine(FilesBackend(directory, opening.disk, opening.advanced))
    ),
}


def open_engine(name: str, directory: Path, opening: EngineOptions) -> Engine:
    """Open an engine in a data directory; raises Damaged, DiskFull, ConfigError.

    The directory must not hold the data of another engine: it would look empty now, and be rolled back later.
    """
    for other, kind in ENGINES.items():
        if other != name and kind.is_durable and _exists(directory / kind.place, opening.disk):
            raise ConfigError(
                f"{directory}: holds data of the engine {other}, but storage.engine is {name}; set it back, or empty "
                "the directory, and the node recovers from the other nodes (docs/internals/engines.md)"
            )
    return ENGINES[name].open(directory / ENGINES[name].place, opening)


def quarantine(name: str, directory: Path, why: str, disk: Disk) -> Path:
    """Rename what an engine keeps, so that the node treats its disk as empty; returns the new name."""
    kind = ENGINES[name]
    names = (directory / f"{kind.place}.{why}{f'-{number}' if number > 1 else ''}" for number in count(1))
    kept = next(each for each in names if not disk.names_below(each))  # a file is replaced; a directory cannot be
    for suffix in ("", *kind.suffixes):  # SQLite deletes a log without a database, but not the other way round
        with suppress(FileNotFoundError):
            disk.move(directory / f"{kind.place}{suffix}", Path(f"{kept}{suffix}"))
    return kept


def exists(name: str, directory: Path, disk: Disk) -> bool:
    """Does this engine keep anything in a directory? Raises ConfigError."""
    return _exists(directory / ENGINES[name].place, disk)


def remove(name: str, directory: Path, disk: Disk) -> None:
    """Durably delete what an engine keeps. Raises OSError."""
    kind = ENGINES[name]
    for suffix in ("", *kind.suffixes):
        disk.remove_all(directory / f"{kind.place}{suffix}")
    disk.keep_names(directory)


def size_bytes(name: str, directory: Path, disk: Disk) -> int:
    """How much of the disk an engine takes, without the parts of bodies. Blocks; raises OSError."""
    place = directory / ENGINES[name].place
    files = [place / each for each in disk.names_below(place)] or [place]
    return sum(disk.size_bytes(file) or 0 for file in files)


def _exists(place: Path, disk: Disk) -> bool:
    try:
        return disk.size_bytes(place) is not None or bool(disk.names_below(place))
    except OSError as error:
        raise ConfigError(f"{place}: cannot be read: {error.strerror}; check that the disk works") from None
