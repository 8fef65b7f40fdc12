"""Disaster recovery of the log tier.

The restore drill reads the origin as a restore would, and proves that it and the log together lack nothing. `reseed`
continues from the origin with an empty log, after the log was lost; what was never shipped is lost with it.
"""

from collections.abc import AsyncIterator
from typing import Final

from msgspec.structs import replace

from impl.base.errors import NotAtOrigin, NotReady, OriginCorrupted
from impl.components.logtier import heads
from impl.components.logtier.cold.manifest import LogManifest, SortedRun, breaks
from impl.components.logtier.cold.reader import ATTEMPTS_MAX, ColdTier
from impl.components.logtier.cold.writer import ColdWriter
from impl.components.logtier.errors import LogGap
from impl.components.logtier.heads import ERA
from impl.components.logtier.hot.engine import LogRow
from impl.components.logtier.interface import DrillReport
from impl.components.logtier.log.interface import OrderedLog
from impl.components.logtier.tier import LogTier
from impl.tracing.tracer import SharedTrace

FETCH_BYTES: Final = 4 * 1024 * 1024


class RestoreDrill:
    """A repeatable check that the origin and the log together hold everything that a restore needs.

    Runs at the origin never change, so a background drill reads each run once, and later checks only its presence and
    size.
    """

    def __init__(self, tier: LogTier) -> None:
        self._tier = tier
        self._proved: dict[SortedRun, tuple[set[str], set[str]]] = {}
        """The keys of the parts that each verified run contains, and of those that it needs from earlier runs."""

    async def run(self, is_full: bool = False) -> DrillReport:
        """Check the origin and the log for missing or corrupt data, and return a report that lists the problems.

        If `is_full` is true, all runs and all unshipped entries are read, including runs that were verified before. If
        the log or the origin is down, its error is raised.
        """
        try:
            return await self._run(is_full)
        except LogGap as error:  # the log itself has noticed a loss
            tier, manifest = self._tier, self._tier.cold.manifest
            tier.meter.drilled(1, tier.around.clock.now_ms() / 1000)
            return DrillReport(
                manifest.floor, manifest.hwm, tier.applier.marks.last, len(manifest.runs), 0, [str(error)]
            )

    async def _run(self, is_full: bool) -> DrillReport:
        tier, around = self._tier, self._tier.around
        cold = ColdTier(around.origin_bucket, around.prefix, SharedTrace())  # nothing from a cache counts
        if is_full:
            self._proved.clear()
        for _ in range(ATTEMPTS_MAX):
            trimmed, purged = (await around.log.fetch(0, 0)).marks.trimmed, tier.hot.state.purged
            known = tier.cold.manifest.version
            manifest, _ = await cold.refresh()  # after the watermarks that must not be above its HWM
            problems = [*breaks(manifest.runs), *await self._problems_of_runs(cold, manifest)]
            if problems and not set(manifest.runs) <= set((await cold.refresh())[0].runs):
                continue  # a compaction intervened
            applied = tier.hot.state.applied
            fetched = await around.log.fetch(manifest.hwm, 0)
            marks, hwm = fetched.marks, manifest.hwm
            checks = {
                f"the log was trimmed up to {trimmed}, but the origin ends at {hwm}": trimmed > hwm,
                f"this node has purged up to {purged}, but the origin ends at {hwm}": purged > hwm,
                f"the origin's manifest went back from version {known}": manifest.version < known,
                f"the origin ends at {hwm}, above the log's low-water mark {marks.lwm}": hwm > marks.lwm,
                f"the log ends at {marks.last}, but this node has applied {applied}": applied > marks.last,
                f"the log and the origin differ at entry {hwm}": (
                    marks.trimmed <= hwm <= marks.last and fetched.previous != manifest.token
                ),
            }
            problems += [text for text, is_found in checks.items() if is_found]
            if is_full:
                problems += await self._problems_of_log(hwm, marks.last)
            tier.meter.drilled(len(problems), around.clock.now_ms() / 1000)
            return DrillReport(manifest.floor, hwm, marks.last, len(manifest.runs), cold.read_bytes, problems)
        raise NotReady("the origin is compacted faster than the drill can read it; try again")

    async def _problems_of_log(self, after: int, last: int) -> list[str]:
        """Read the log's entries above `after` up to `last`, and return messages about missing files or entries.

        Entries that are trimmed meanwhile are no problem, because they have been shipped.
        """
        ordered = self._tier.around.log
        problems = [f"the log's file {name} has been deleted" for name in await ordered.missing_files()]
        while after < last:
            fetched = await ordered.fetch(after, FETCH_BYTES)
            if not fetched.entries and fetched.marks.trimmed <= after:
                return [*problems, f"the log lacks entry {after + 1}"]
            after = max(after + len(fetched.entries), fetched.marks.trimmed)
        return problems

    async def _problems_of_runs(self, cold: ColdTier, manifest: LogManifest) -> list[str]:
        self._proved = {run: self._proved[run] for run in manifest.runs if run in self._proved}
        problems, parts = [], set[str]()
        for run in manifest.runs:
            try:
                if (size_bytes := (await cold.origin_bucket.head(cold.prefix + run.name)).size_bytes) != run.size_bytes:
                    raise OriginCorrupted(f"it has {size_bytes} bytes instead of {run.size_bytes}")
                if run not in self._proved:
                    self._proved[run] = await _read(cold, run, is_whole=run.last > manifest.floor)
            except (NotAtOrigin, OriginCorrupted) as error:
                problems.append(f"{run.name}: {error}")
                continue
            has, needs = self._proved[run]
            parts |= has
            if not problems and (missing := needs - parts):
                problems.append(f"{run.name} needs {len(missing)} parts that are missing, such as {min(missing)}")
        return problems


async def _read(cold: ColdTier, run: SortedRun, is_whole: bool) -> tuple[set[str], set[str]]:
    """Verify a run, and return the keys of the parts that it contains and of those that it needs from other runs.

    Raises OriginCorrupted if an entry is misplaced, repeated or missing. If `is_whole` is true, the run must have every
    entry of its range.
    """
    has, needs, seen, before = set[str](), set[str](), set[int](), ("", 0)
    index = await cold.index(run)
    async for row in cold.rows(run):
        if (row.key, row.seq) <= before or row.seq in seen or not run.first <= row.seq <= run.last:
            raise OriginCorrupted(f"entry {row.seq} is out of place")
        if index.block_of(row.key, row.seq) is None:
            raise OriginCorrupted(f"its index lacks entry {row.seq}")
        before = (row.key, row.seq)
        seen.add(row.seq)
        needs.update(heads.parts_named(row))
        if row.key.startswith(heads.PARTS_START):
            has.add(row.key)
    expected = run.last - run.first + 1 - run.skipped if is_whole else run.rows
    if len(seen) != expected:
        raise OriginCorrupted(f"it has {len(seen)} entries instead of {expected}")
    return has, needs - has


async def reseed(ordered: OrderedLog, cold: ColdTier, owner: str, now_ms: int) -> tuple[int, int]:
    """Make an empty log continue from the origin, after the previous log was lost. Unshipped entries stay lost.

    The new log skips ahead, so that no sequence number of the lost log is used again. A manifest without entries also
    needs this step, because no node could ship in a term below the manifest's. The call may be repeated if it fails.

    Returns:
        The last sequence number that the origin had, and the number after which the new log continues.

    Raises:
        LogGap: The log is not empty, or the origin has no manifest.
    """

    async def no_rows() -> AsyncIterator[list[LogRow]]:
        yield []

    found, _ = await cold.refresh()
    if (last := (await ordered.fetch(0, 0)).marks.last) or not found.term:
        raise LogGap(f"the log ends at {last} and the origin at {found.hwm}; only an empty log follows an origin")
    writer = ColdWriter(cold, found.term + 1, owner, 1, SharedTrace())
    hwm = (await writer.fenced()).hwm
    seq = (hwm // ERA + 2) * ERA  # not the next one, which the lost entries may have crossed
    with writer.planning(0, hwm + 1, seq, now_ms) as planned:
        run = replace(await writer.upload(planned, no_rows()), skipped=seq - hwm)

        def extended(manifest: LogManifest) -> LogManifest:
            return replace(manifest, runs=(*manifest.runs, run), token=seq)

        await writer.commit(extended)
    if not await ordered.seed(seq, seq, writer.term):
        raise LogGap("an entry was appended meanwhile; stop all nodes, empty the log, and try again")
    return hwm, seq
