"""Continues from the archive with an empty log, after the log was lost. What was never shipped is lost with it."""

from collections.abc import AsyncIterator
from typing import Final

from msgspec.structs import replace

from impl.errors import LogGap
from impl.logtier.cold.manifest import Manifest
from impl.logtier.cold.reader import Cold
from impl.logtier.cold.writer import Writer
from impl.logtier.log.interface import Log
from impl.logtier.trace import Trace
from impl.storage.log.engine import Row

ERA: Final = 10**12
"""The new log begins at a multiple of this, far above any number that the lost one may have handed out."""


async def reseed(ordered: Log, cold: Cold, owner: str, now_ms: int) -> tuple[int, int]:
    """Returns the last entry that the archive had, and the number after which the log continues.

    It may be repeated if it fails. Raises LogGap unless the log is empty and the archive is not.
    """

    async def no_rows() -> AsyncIterator[list[Row]]:
        yield []

    found, _ = await cold.refresh()
    if (last := (await ordered.fetch(0, 0)).marks.last) or not found.hwm:
        raise LogGap(f"the log ends at {last} and the archive at {found.hwm}; only an empty log follows an archive")
    writer = Writer(cold, found.term + 1, owner, 1, Trace())
    hwm = (await writer.fenced()).hwm
    seq = (hwm // ERA + 2) * ERA  # not the next one, which the lost entries may have crossed
    with writer.planning(0, hwm + 1, seq, now_ms) as planned:
        run = replace(await writer.upload(planned, no_rows()), skipped=seq - hwm)

        def extended(manifest: Manifest) -> Manifest:
            return replace(manifest, runs=(*manifest.runs, run), token=seq)

        await writer.commit(extended)
    if not await ordered.seed(seq, seq, writer.term):
        raise LogGap("an entry was appended meanwhile; stop all nodes, empty the log, and try again")
    return hwm, seq
