"""The layout of a data directory, and the lock that keeps it to one process. Each disk of a node has one.

cluster.json      the cluster's configuration (impl/cluster/registry)
settings.json     the agreed settings that the cluster has confirmed (impl/node/startup/settings_record.py)
disk-table        which disk this is, and the node's disks (multidisk/discovery.py)
missing-disks-are-lost            lets the next start go on with too few disks (impl/node/startup/disks.py)
birth-stamp       shows whether the directory is a copy (impl/host/birth_stamp.py)
lock              held while a process uses the directory
registers.db      every register of this node (registers.py), with its -wal and -shm; its format is the directory's
registers.db.format-<n>.backup    a copy from before a migration (migrate.py)
registers.db.damaged              quarantined, as it is unknown what is missing (impl/node/startup/opening.py)
registers.db.corrupt              in a cluster of one node, a copy from before corrupt pages were left out (repair.py)
files/            in place of registers.db, with the engine `files` (files.py); quarantined in the same way
mirrors/<disk>/   a copy of another disk's registers.db or files/ (multidisk/mirror.py)
incarnation       all that the engine `memory` keeps here (memory.py)
slots/<slot>/parts/<digest>       the parts of bodies (parts.py)
slots/<slot>/shards/<name>        the shards of stripes (parts.py)
striping          says that this node has had stripes, so it maintains them even without a rule (impl/node/erasure)
membership        the latest membership that the node has recorded (impl/node/topology.py)
master-keys.json  the fingerprints of the master keys in use, for `amberio doctor` (impl/server/key_record.py)
restored-epoch    the membership epoch and watermarks of a restored backup (impl/node/startup/restored_epoch.py)
accounts.json     the names that the credentials file has had (impl/server/account_names.py)
joined.json       the configuration that a node has fetched with `join` (impl/server/joining.py)
audit/            the audit log, on the first disk (impl/services/admin/audit_log.py)
hot/              the log tier's copy of recent entries, on the first disk (impl/components/logtier/opening.py)
needs-archive     says that some bodies may be in the origin only (impl/server/configuration.py)
cache-<node>.db   clean pages and entries of origins, on the first disk; it may be deleted (cache_file.py)
cache-<node>/     its long runs of pages; it may be deleted too (cache_extents.py)
corrupt/<digest>   parts that no longer matched their digest, kept for diagnosis
"""

import fcntl
import os
from collections.abc import Sequence
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import Final, Protocol

from impl.base.environment import LOCKED_DIRECTORIES, Disk, forget_directories, make_directory_durably
from impl.base.errors import ConfigError
from impl.host.private_files import close_to_everybody

DATABASE: Final = "registers.db"
CACHE_START: Final = "cache-"
LOCK: Final = "lock"
AGREED_SETTINGS: Final = "settings.json"
STRIPING: Final = "striping"
NEEDS_ORIGIN: Final = "needs-archive"
ACCOUNTS: Final = "accounts.json"
JOINED: Final = "joined.json"
MEMBERSHIP: Final = "membership"
MASTER_KEYS: Final = "master-keys.json"
RESTORED_EPOCH: Final = "restored-epoch"
OF_THE_NODE: Final = (
    "cluster.json",
    AGREED_SETTINGS,
    STRIPING,
    NEEDS_ORIGIN,
    ACCOUNTS,
    JOINED,
    MEMBERSHIP,
    MASTER_KEYS,
    RESTORED_EPOCH,
)
"""The names of the files that describe the whole node, and are therefore copied to each of its disks."""
DISK_TABLE: Final = "disk-table"
DISKS_LOST: Final = "missing-disks-are-lost"
AUDIT: Final = "audit"
HOT: Final = "hot"
MIRRORS: Final = "mirrors"
SLOTS: Final = "slots"
CORRUPT: Final = "corrupt"


def replacement(*directories: Path) -> str:
    """Return the text for an error message that tells an operator how to replace damaged data directories."""
    named = " and ".join(str(directory) for directory in directories)
    return (
        f"move {named} aside and start the node again: it then recovers its data from the copies on other nodes or "
        "other disks (if it starts without the disk, run `amberio disk replace`, and if there is no copy, use a backup)"
    )


def files_of(database: Path) -> Sequence[Path]:
    """Return the paths of a SQLite database, its write-ahead log and its rollback journal."""
    return [Path(f"{database}{end}") for end in ("", "-wal", "-journal")]


def cache_file(directory: Path, node_id: str) -> Path:
    """Return the path of the database of a node's cache, if the cache is in this directory."""
    return directory / f"{CACHE_START}{node_id}.db"


def delete_cache(file: Path, disk: Disk) -> None:
    """Delete a cache that is not open, if there is one. Blocks; raises OSError."""
    if disk.size_bytes(file) is not None:
        for each in (file.with_suffix(""), *files_of(file)):
            disk.remove_all(each)
        disk.keep_names(file.parent)


class PartLayout(Protocol):
    """The interface that maps a slot to the locations of its part files."""

    def parts(self, slot: int) -> Path:
        """Return the directory that holds the part files of a slot."""

    def corrupt(self, slot: int, digest: str) -> Path:
        """Return the path to which a corrupt part is moved, which must be on the same disk as the part."""


class DiskLayout:
    """The file paths within one data directory. `folder` is the subdirectory of each slot, "parts" or "shards"."""

    def __init__(self, directory: Path, folder: str = "parts") -> None:
        self.directory = directory
        self._folder = folder
        self._parts: dict[int, Path] = {}

    @property
    def database(self) -> Path:
        return self.directory / DATABASE

    def parts(self, slot: int) -> Path:
        directory = self._parts.get(slot)
        if directory is None:  # cached: building paths would dominate a loop over all slots
            directory = self._parts[slot] = self.directory / SLOTS / str(slot) / self._folder
        return directory

    def corrupt(self, slot: int, digest: str) -> Path:
        return self.directory / CORRUPT / digest


class MultiDiskLayout:
    """The locations of part files on a node with several disks. `directories[slot]` is the slot's data directory."""

    def __init__(self, directories: Sequence[Path], folder: str = "parts") -> None:
        self._layout = cache(partial(DiskLayout, folder=folder))
        self._directories = directories

    def parts(self, slot: int) -> Path:
        return self._layout(self._directories[slot]).parts(slot)

    def corrupt(self, slot: int, digest: str) -> Path:
        return self._layout(self._directories[slot]).corrupt(slot, digest)


class DirectoryInUse(ConfigError):
    """Another process has the lock of a data directory."""


class DirectoryLock:
    """An exclusive lock on a data directory, held until `release` is called or the process ends."""

    def __init__(self, directory: Path) -> None:
        """Create the directory if necessary, and lock it without waiting.

        Raises:
            DirectoryInUse: Another process holds the lock.
            ConfigError: The directory cannot be created or written to.
        """
        file = directory / LOCK
        forget_directories()  # another disk may have been mounted here
        try:
            make_directory_durably(directory)
            close_to_everybody(directory)
            self._descriptor = os.open(file, os.O_RDWR | os.O_CREAT, 0o644)
        except OSError as error:
            raise ConfigError(f"{directory}: cannot be used: {error.strerror}; check disks[].path") from None
        try:
            fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            holder = os.pread(self._descriptor, 64, 0).decode(errors="backslashreplace").strip()
            os.close(self._descriptor)
            raise DirectoryInUse(
                f"{directory}: process {holder or '(unknown)'} uses this data directory; "
                "stop it, or give this node a directory of its own"
            ) from None
        self._directory = directory
        LOCKED_DIRECTORIES.add(directory)
        with suppress(OSError):  # a full disk; the process id is only for people to read
            os.ftruncate(self._descriptor, 0)
            os.pwrite(self._descriptor, str(os.getpid()).encode(), 0)

    def release(self) -> None:
        LOCKED_DIRECTORIES.discard(self._directory)
        os.close(self._descriptor)
