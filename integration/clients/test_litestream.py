"""Litestream replicates and compacts a SQLite database while it is written, and restores it."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import random
import sqlite3
from collections.abc import Collection
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from integration.support.clients import (
    SIZES,
    ClusterUnderTest,
    boto3_at,
    bucket,  # noqa: F401
    in_background,
    keys_of,
    listed,
    place,  # noqa: F401
    recipe,
    run,
    started,  # noqa: F401
)
from integration.support.cluster import wait_until
from integration.support.packages import from_conda_forge

pytestmark = [pytest.mark.clients, pytest.mark.deep]
BATCH_ROWS, ROW_BYTES = 100, 4000
COMPACTS_SOON = "levels: [{interval: 1s}]\n"


def test_a_database_is_restored_with_every_transaction(place: ClusterUnderTest, bucket: str, tmp_path: Path) -> None:
    litestream, configuration, rng = from_conda_forge("litestream"), tmp_path / "litestream.yml", random.Random(1)
    batches = 2 * SIZES.races

    def files(level: int, besides: Collection[str] = ()) -> set[str]:
        keys = listed(boto3_at((place.spared or place.urls)[0]), bucket).difference(besides)
        return {key for key in keys if key.startswith(f"litestream/{level:04}/")}

    with closing(sqlite3.connect(tmp_path / "app.db", timeout=60)) as database:
        database.executescript("PRAGMA journal_mode = WAL; CREATE TABLE rows (body)")
        with place.midway(bucket, ["litestream/"], batches * BATCH_ROWS * ROW_BYTES // 2) as url:
            configuration.write_text(recipe("Litestream", url, bucket) + COMPACTS_SOON)
            with in_background(litestream, "replicate", "-config", configuration, env=keys_of(), cwd=tmp_path):
                for _ in range(batches):
                    before = files(0)
                    with database:
                        database.execute("DELETE FROM rows WHERE rowid % 7 = 0")
                        rows = [(rng.randbytes(ROW_BYTES),) for _ in range(BATCH_ROWS)]
                        database.executemany("INSERT INTO rows VALUES (?)", rows)
                    wait_until(partial(files, 0, before), "nothing is replicated", every_s=0.2)
                wait_until(partial(files, 1), "nothing is compacted", every_s=0.2)
        written = database.execute("SELECT rowid, body FROM rows").fetchall()

    place.revive()
    for number, url in enumerate(place.urls):
        configuration.write_text(recipe("Litestream", url, bucket))
        restored = tmp_path / f"restored-{number}.db"
        run(litestream, "restore", "-config", configuration, "-o", restored, "app.db", env=keys_of(), cwd=tmp_path)
        with closing(sqlite3.connect(restored)) as database:
            assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
            assert database.execute("SELECT rowid, body FROM rows").fetchall() == written
