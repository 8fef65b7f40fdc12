"""Bit rot in the database of a simulated node."""

import random
from collections.abc import Sequence
from typing import Final

import apsw

from impl.storage.engine import Engine
from impl.storage.sqlite.engine import Sqlite
from tracegen.backends.docker.agent import ROWS_MAX
from tracegen.backends.sim.vfs import SimDisk
from tracegen.systems.amberio.sim.disks import SimDisks

LOG_HEADER_BYTES: Final = 32
FRAME_HEADER_BYTES: Final = 24
"""See https://sqlite.org/fileformat2.html#walformat"""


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


def rot_log(disk: SimDisk, seed: str) -> int:
    """Flip a bit in the log that a killed node left: in its header, or in its first frame. Returns 0 if there is none.

    Rot in the last two commits looks like a power cut (docs/internals/bit-rot.md), so a frame rots only if it is before
    those.
    """
    draw = random.Random(seed)
    logs = [disk.open(name).content for name, content in disk.files(".db-wal") if len(content) >= LOG_HEADER_BYTES]
    for log in logs:
        frame_bytes = FRAME_HEADER_BYTES + int.from_bytes(log[8:12])
        frames = range(LOG_HEADER_BYTES, len(log) - frame_bytes + 1, frame_bytes)
        commits = sum(any(log[at + 4 : at + 8]) and log[at + 8 : at + 16] == log[16:24] for at in frames)
        is_in_frame = commits > 2 and draw.random() < 0.5
        at = frames[0] + draw.randrange(FRAME_HEADER_BYTES, frame_bytes) if is_in_frame else draw.randrange(12, 32)
        log[at] ^= 1 << draw.randrange(8)
    return len(logs)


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


def rot_database(connection: apsw.Connection, seed: str, only: Sequence[str] = ()) -> int:
    """Flip a bit in the head or body of up to ROWS_MAX rows, and in most of their summaries. Returns how many rows.

    `only` names the rows. Simulated disks have no page checksums: the rows' own checksums detect it.
    """
    draw = random.Random(seed)
    paths = [path for (path,) in connection.execute("SELECT path FROM registers WHERE head IS NOT NULL ORDER BY path")]
    execute, of_summary = connection.execute, random.Random(f"{seed}/summaries")
    chosen = only or draw.sample(paths, min(ROWS_MAX, len(paths)))
    for path in chosen:
        ((summary, head, body),) = execute("SELECT summary, head, body FROM registers WHERE path = ?", (path,))
        column, found = ("body", body) if body and draw.random() < 0.7 else ("head", head)
        execute(f"UPDATE registers SET {column} = ? WHERE path = ?", (flipped(found, draw), path))
        if summary and (of_summary.random() < 0.5 or column == "head"):
            execute("UPDATE registers SET summary = ? WHERE path = ?", (flipped(summary, of_summary), path))
    return len(chosen)


def flipped(found: bytes, draw: random.Random) -> bytes:
    """The same bytes, but for one bit."""
    corrupt = bytearray(found)
    corrupt[draw.randrange(len(corrupt))] ^= 1 << draw.randrange(8)
    return bytes(corrupt)
