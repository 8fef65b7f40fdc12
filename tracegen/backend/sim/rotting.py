"""Bit rot in the database of a simulated node."""

import random

import apsw

from impl.storage.engine import Engine
from impl.storage.sqlite.engine import Sqlite
from tracegen.backend.docker.agent import ROWS_MAX
from tracegen.backend.sim.disks import SimDisks
from tracegen.backend.sim.vfs import SimDisk


def rot(engine: Engine, disks: SimDisk | SimDisks, seed: str, table: str) -> int:
    """Let rows of the table `registers` rot, or the first page of another; returns how many. It closes the engine."""
    disk = disks.at(engine.place.parent)
    if not isinstance(engine, Sqlite):
        engine.close()
        return _rot_files(disk, f"{engine.place}/records/registers/", seed) if table == "registers" else 0
    page = page_of(engine.connection, table.removesuffix("_root"))
    count = rot_database(engine.connection, seed) if table == "registers" else 1
    engine.checkpoint()
    engine.close()
    if table != "registers":
        disk.rot_page(engine.place, page)
    return count


def _rot_files(disk: SimDisk, within: str, seed: str) -> int:
    draw = random.Random(seed)
    names = sorted(name for name, _ in disk.files(within))
    chosen = draw.sample(names, min(ROWS_MAX, len(names)))
    for content in (disk.open(name).content for name in chosen):
        content[draw.randrange(len(content))] ^= 1 << draw.randrange(8)
    return len(chosen)


def page_of(connection: apsw.Connection, table: str) -> range:
    """The place in the file of a table's first page."""
    ((number,),) = connection.execute("SELECT rootpage FROM sqlite_master WHERE name = ?", (table,))
    size_bytes = int(connection.pragma("page_size"))
    return range((number - 1) * size_bytes, number * size_bytes)


def rot_database(connection: apsw.Connection, seed: str) -> int:
    """Flip a bit in the head or body of up to ROWS_MAX rows, chosen by the seed. Returns the number of rows.

    Simulated disks have no page checksums: the rows' own checksums detect it.
    """
    execute = connection.execute
    draw = random.Random(seed)
    paths = [path for (path,) in execute("SELECT path FROM registers WHERE head IS NOT NULL ORDER BY path")]
    chosen = draw.sample(paths, min(ROWS_MAX, len(paths)))
    for path in chosen:
        ((head, body),) = execute("SELECT head, body FROM registers WHERE path = ?", (path,))
        column, found = ("body", body) if body and draw.random() < 0.7 else ("head", head)
        rotten = bytearray(found)
        rotten[draw.randrange(len(rotten))] ^= 1 << draw.randrange(8)
        execute(f"UPDATE registers SET {column} = ? WHERE path = ?", (bytes(rotten), path))
    return len(chosen)
