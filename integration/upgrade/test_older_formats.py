"""A start raises the disks of earlier cluster versions to this release's format, and needs no backup for that."""

from contextlib import closing
from pathlib import Path

import apsw
import msgspec
import pytest

from impl.base.environment import RealDisk
from impl.base.errors import ConfigError
from impl.protocol.upgrade import OLDEST, VERSIONS
from impl.storage.engine import ROUNDS, Batch
from impl.storage.engines import EngineOptions, open_engine
from impl.storage.files import FilesBackend
from impl.storage.keyvalue import records
from impl.storage.layout import DATABASE
from impl.storage.memory import MemoryQuota


def stored_format(engine: str, directory: Path, set_to: int = 0) -> int:
    """Return the format number of a closed database, after overwriting it if `set_to` is given."""
    if engine == "sqlite":
        with closing(apsw.Connection(str(directory / DATABASE))) as connection:
            if set_to:
                connection.pragma("user_version", set_to)
            return int(connection.pragma("user_version"))
    with closing(FilesBackend(directory / "files", RealDisk())) as backend:
        digest, _ = records.unpack(records.DIGEST, backend.get(records.DIGEST), records.Digest)
        if set_to:
            digest = msgspec.structs.replace(digest, format=set_to)
            changes = {records.DIGEST: records.pack(records.DIGEST, digest)}
            backend.log(changes)
            backend.apply(changes)
            backend.checkpoint()
        return digest.format


@pytest.mark.parametrize(
    ("engine", "number"), [*(("sqlite", n) for n in range(15, 22)), *(("files", n) for n in range(3, 10))]
)
def test_a_disk_of_an_earlier_cluster_version_is_raised_without_a_backup_unless_migration_is_disabled(
    engine: str, number: int, tmp_path: Path
) -> None:
    disk, budget = RealDisk(), MemoryQuota(0)
    with closing(open_engine(engine, tmp_path, EngineOptions(disk, budget))) as opened:
        opened.commit(Batch(numbers={ROUNDS: 7}))
    stored_format(engine, tmp_path, set_to=number)

    with pytest.raises(ConfigError, match=f"has format {number}, .* without --no-migrate"):
        open_engine(engine, tmp_path, EngineOptions(disk, budget, may_migrate=False))
    assert stored_format(engine, tmp_path) == number

    with closing(open_engine(engine, tmp_path, EngineOptions(disk, budget))) as opened:
        assert (opened.state().version, opened.state().number(ROUNDS)) == (OLDEST, 7)
        opened.commit(Batch(numbers={ROUNDS: 8}))
    formats = VERSIONS[OLDEST]
    assert stored_format(engine, tmp_path) == (formats.sqlite_format if engine == "sqlite" else formats.keyvalue_format)
    assert not list(tmp_path.glob("*.backup"))
