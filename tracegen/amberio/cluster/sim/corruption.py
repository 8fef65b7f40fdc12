"""Silent damage to the disks of a simulated node: bit rot in its database, and rollbacks."""

import random
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

import apsw
import msgspec

from impl.storage.engine import Engine
from impl.storage.sqlite.engine import Sqlite
from tracegen.amberio.cluster.sim.disks import SimDisks
from tracegen.amberio.cluster.sim.vfs import SimDisk
from tracegen.backends.agent import ROWS_MAX

LOG_HEADER_BYTES: Final = 32
FRAME_HEADER_BYTES: Final = 24
"""The size of a frame's header in SQLite's write-ahead log (https://sqlite.org/fileformat2.html#walformat)."""


def corrupt_table(engine: Engine, disks: SimDisk | SimDisks, seed: str, table: str) -> int:
    """Corrupt a table of a database, close its engine, and return the number of corrupted rows or pages.

    Args:
        table: "registers" corrupts random rows. Any other name, with or without the suffix "_root", corrupts the first
            page of that table, and has no effect unless the engine is SQLite.
    """
    disk = disks.at(engine.place.parent)
    if not isinstance(engine, Sqlite):
        engine.close()
        return _corrupt_files(disk, f"{engine.place}/records/registers/", seed) if table == "registers" else 0
    page = page_of(engine.connection, table.removesuffix("_root"))
    count = corrupt_database(engine.connection, seed) if table == "registers" else 1
    engine.checkpoint()
    engine.close()
    if table != "registers":
        disk.corrupt_page(engine.place, page)
    return count


def corrupt_log(disk: SimDisk, seed: str) -> int:
    """Flip a bit in each SQLite write-ahead log that a killed node has left on a disk, and return their number.

    The bit is in the log's header or in its first frame. Corruption in the last two commits looks like a power cut
    (docs/internals/storage.md), so the frame is chosen only if the log has more than two commits.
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


def _corrupt_files(disk: SimDisk, within: str, seed: str) -> int:
    draw = random.Random(seed)
    names = sorted(name for name, _ in disk.files(within))
    chosen = draw.sample(names, min(ROWS_MAX, len(names)))
    for content in (disk.open(name).content for name in chosen):
        content[draw.randrange(len(content))] ^= 1 << draw.randrange(8)
    return len(chosen)


def page_of(connection: apsw.Connection, table: str) -> range:
    """Return the range of bytes that the root page of a table or an index occupies in the database file."""
    ((number,),) = connection.execute("SELECT rootpage FROM sqlite_master WHERE name = ?", (table,))
    size_bytes = int(connection.pragma("page_size"))
    return range((number - 1) * size_bytes, number * size_bytes)


def corrupt_database(connection: apsw.Connection, seed: str, only: Sequence[str] = ()) -> int:
    """Flip a bit in the head or the body of some rows, and in most of their summaries. Return the number of rows.

    Simulated disks have no page checksums, so the rows' own checksums must detect the corruption.

    Args:
        only: The paths of the rows to corrupt. By default, up to `ROWS_MAX` rows are chosen at random.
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
    """Return a copy of non-empty bytes with one random bit flipped."""
    corrupt = bytearray(found)
    corrupt[draw.randrange(len(corrupt))] ^= 1 << draw.randrange(8)
    return bytes(corrupt)


# -- rolled-back disks
# The server does not promise to detect a recent copy. Which disks may be rolled back follows from the write times in
# the traces, independently of the watermarks by which nodes detect it.

YOUNG_MS: Final = 100
"""The time before a node stops during which its writes may be rolled back undetected (docs/operate/recovery.md)."""
FORGOTTEN_MS: Final = 2_000
"""The time before a node stops during which it may learn other nodes' watermarks without persisting them."""


class _Durable(msgspec.Struct, gc=False):
    time_ms: int
    commit: int = 0
    disk: int = 1


def detectable_rollbacks(
    traces: Path, node: str, copied_ms: int, ended_ms: int, other_ends_ms: Collection[int]
) -> set[int]:
    """Return the numbers of a node's disks whose rollback to an earlier copy the cluster is required to detect.

    A disk qualifies if the node's trace has a write to it after the copy, at a time when all other nodes could learn
    and persist its new watermark.

    Args:
        traces: The directory with the nodes' trace files.
        copied_ms: The time at which the copy was taken.
        ended_ms: The time at which the node stopped.
        other_ends_ms: The times at which any other node was killed or stopped.
    """

    def is_known(time_ms: int) -> bool:
        return time_ms < ended_ms - YOUNG_MS and not any(
            end_ms - FORGOTTEN_MS < time_ms <= end_ms for end_ms in other_ends_ms
        )

    decode = msgspec.json.Decoder(_Durable).decode
    lines = (
        decode(line)
        for file in traces.glob(f"{node}.*.ndjson")
        for line in file.read_bytes().splitlines()
        if b'"commit":' in line
    )
    return {line.disk for line in lines if line.commit and copied_ms < line.time_ms and is_known(line.time_ms)}
