"""The copies of databases in a node's data directories: where each is, and how it is opened. All methods block."""

from typing import Final

from impl.base.errors import ConfigError, Damaged, InternalError
from impl.config.settings import Settings
from impl.protocol.disks import DiskRecord
from impl.storage import engines
from impl.storage.engine import DISK_GENERATION, Engine, UnsupportedFormat
from impl.storage.layout import MIRRORS
from impl.storage.memory import MemoryQuota
from impl.storage.multidisk.directories import DataDirectory, Directories

ABOUT: Final = "README"


class Databases:
    """The operations that find, open, create and delete copies of databases in a node's data directories.

    A copy is identified by the `directory` that holds it and the `number` of the disk that owns the database. All
    methods block.
    """

    def __init__(self, settings: Settings, budget: MemoryQuota, may_migrate: bool) -> None:
        self._engine = settings.storage.engine
        self._advanced = settings.advanced
        self._archive = settings.archive
        self._budget = budget
        self._may_migrate = may_migrate
        self.kind = engines.ENGINES[self._engine]

    def exists(self, directory: DataDirectory, number: int) -> bool:
        """Return whether a directory holds a copy of disk `number`'s database. Raises ConfigError if unreadable."""
        return engines.exists(self._engine, directory.of_database(number), directory.disk)

    def open(self, directory: DataDirectory, number: int) -> Engine:
        """Open a directory's copy of disk `number`'s database, creating an empty one if there is none.

        Raises Damaged, ConfigError or DiskFull, as `engines.open_engine` does.
        """
        options = engines.EngineOptions(directory.disk, self._budget, self._may_migrate, self._advanced, self._archive)
        return engines.open_engine(self._engine, directory.of_database(number), options)

    def open_copies(self, record: DiskRecord, directories: Directories) -> dict[DataDirectory, Engine]:
        """Open the copies of a disk's database that its record in the disk table lists, and return them by directory.

        Copies that are missing, empty or damaged are omitted. An unusable directory is also taken out of service.
        Raises UnsupportedFormat if a copy has such a format.
        """
        opened = {}
        for directory in (directories.by_number[number] for number in record.copies):
            engine = None
            try:
                if not directory.failure and self.exists(directory, record.number):
                    engine = self.open(directory, record.number)
                    if engine.state().number(DISK_GENERATION):
                        opened[directory], engine = engine, None
            except (Damaged, InternalError):
                pass  # it is made again from the others
            except UnsupportedFormat:
                for each in opened.values():
                    each.abandon()
                raise
            except ConfigError as error:
                directories.fail(directory, str(error))
            if engine is not None:
                engine.abandon()
        return opened

    def create(self, directory: DataDirectory, number: int) -> Engine:
        """Create and open an empty copy of disk `number`'s database in a directory, deleting any existing copy there.

        Raises OSError, ConfigError or DiskFull if the directory cannot be written to.
        """
        place = directory.of_database(number)
        directory.check()
        self.remove(directory, number)
        if place != directory.path:
            directory.disk.write_durably(place / ABOUT, [b"A copy of the database of disk %d.\n" % number])
        engine = self.open(directory, number)
        directory.disk.keep_names(place)
        return engine

    def remove(self, directory: DataDirectory, number: int) -> None:
        """Delete a directory's copy of disk `number`'s database, which must be closed. Raises OSError."""
        engines.remove(self._engine, directory.of_database(number), directory.disk)
        if number != directory.number:
            directory.disk.remove_all(directory.of_database(number))

    def mirrored_in(self, directory: DataDirectory) -> set[int]:
        """Return the numbers of the other disks whose databases have a copy, even a partial one, in a directory.

        Raises OSError if the directory cannot be read.
        """
        names = (name.partition("/")[0] for name in directory.disk.names(directory.path / MIRRORS))
        return {int(name) for name in names if name.isdigit()}
