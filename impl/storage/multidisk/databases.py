"""The copies of databases in a node's data directories: where each is, and how it is opened. All methods block."""

from typing import Final

from impl.base.errors import ConfigError, Damaged, InternalError
from impl.config.settings import Settings
from impl.protocol.disks import DiskRecord
from impl.storage import engines
from impl.storage.engine import DISK_GENERATION, Engine
from impl.storage.layout import MIRRORS
from impl.storage.memory import MemoryQuota
from impl.storage.multidisk.directories import DataDirectory, Directories

ABOUT: Final = "README"


class Databases:
    """A copy is named by its directory, and by the number of the disk whose database it is."""

    def __init__(self, settings: Settings, budget: MemoryQuota, may_migrate: bool) -> None:
        self._engine = settings.storage.engine
        self._advanced = settings.advanced
        self._budget = budget
        self._may_migrate = may_migrate
        self.kind = engines.ENGINES[self._engine]

    def exists(self, directory: DataDirectory, number: int) -> bool:
        """Raises ConfigError."""
        return engines.exists(self._engine, directory.of_database(number), directory.disk)

    def open(self, directory: DataDirectory, number: int) -> Engine:
        """Open a copy; an empty one if there is none. Raises Damaged, ConfigError, DiskFull."""
        options = engines.EngineOptions(directory.disk, self._budget, self._may_migrate, self._advanced)
        return engines.open_engine(self._engine, directory.of_database(number), options)

    def open_copies(self, record: DiskRecord, directories: Directories) -> dict[DataDirectory, Engine]:
        """Those copies that the table lists, and that have data. A disk that fails goes out of service."""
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
            except ConfigError as error:
                directories.fail(directory, str(error))
            if engine is not None:
                engine.abandon()
        return opened

    def create(self, directory: DataDirectory, number: int) -> Engine:
        """An empty copy, in place of any that is there. Raises OSError, ConfigError, DiskFull."""
        place = directory.of_database(number)
        directory.check()
        self.remove(directory, number)
        if place != directory.path:
            directory.disk.write_durably(place / ABOUT, [b"A copy of the database of disk %d.\n" % number])
        engine = self.open(directory, number)
        directory.disk.keep_names(place)
        return engine

    def remove(self, directory: DataDirectory, number: int) -> None:
        """Delete a copy that is not open. Raises OSError."""
        engines.remove(self._engine, directory.of_database(number), directory.disk)
        if number != directory.number:
            directory.disk.remove_all(directory.of_database(number))

    def mirrored_in(self, directory: DataDirectory) -> set[int]:
        """The other disks of whose databases a directory has something. Raises OSError."""
        names = (name.partition("/")[0] for name in directory.disk.names(directory.path / MIRRORS))
        return {int(name) for name in names if name.isdigit()}
