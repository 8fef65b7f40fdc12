"""Runs the target `log-tier`, in which clients use the tier while the nodes, the log and the origin suffer faults.

The clients write, read current and past states, list and restore. At the end, all faults are healed. The whole log must
then be shipped and trimmed, and the restore drill must pass. After the loss of all disks, each node must still read
every object correctly.
"""

import asyncio
import contextlib
import hashlib
import itertools
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

import msgspec

from checker.run.provenance.copies import write_run_file
from impl.base.errors import AmberioError, ChecksumMismatch, OriginCorrupted, OutcomeUnknown
from impl.base.model import Head, WholeBody
from impl.components.logtier.errors import HistoryExpired, LogGap
from impl.components.logtier.service import LogService
from impl.protocol.change import apply
from impl.protocol.operations import NO_CONDITION, Condition, Delete, Put, Write
from tracegen.amberio.cluster.checking import check_log, check_run
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.targets.case import FINDINGS_MAX, Case, RunResult
from tracegen.amberio.targets.subsystems.crash.log_engine import try_crashes
from tracegen.amberio.targets.subsystems.crash.log_recovery import trace_recoveries
from tracegen.amberio.targets.subsystems.log_tier.world import NODES, LogTierCluster
from tracegen.core.run_paths import RunPaths

MANIFEST: Final = "spec/logtiering/manifest.toml"
RECOVERY_MANIFEST: Final = "spec/logtiering/recovery.toml"
DURATION_S: Final = 40.0
RECOVERY_S: Final = 120.0
TIMEOUT_S: Final = 4.0
PATHS: Final = tuple(f"bucket/{key}" for key in ("a", "a/b", "b", "c", "d", "é"))
CLIENTS: Final = 4

Work = Callable[[LogService], Awaitable[None]]


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Run the log tier's crash tests and then, if they pass, simulate a cluster under faults and check its traces."""
    states, found = try_crashes(case.seed)
    if found:
        return RunResult.of(found)
    with simulation(case.seed, DURATION_S + 3 * RECOVERY_S) as sim:
        world = LogTierCluster(sim.loop, case.seed)
        errors = sim.errors_of(_Run(world).execute())
        problems, events = [*world.model.problems, *errors][:FINDINGS_MAX], b"".join(world.events)
    run_paths.make()
    (run_paths.root / "log.ndjson").write_bytes(events)
    described = {"manifest": MANIFEST, "seed": case.seed, "traces_only": True, "problems": problems}
    write_run_file(run_paths.root, described)
    verdict, _ = check_run(run_paths)
    if not problems:
        (recoveries := run_paths.root / "recovery.ndjson").write_bytes(trace_recoveries(case.seed))
        verdict = verdict.extended(*check_log(recoveries, RECOVERY_MANIFEST).checks)
    return RunResult(verdict=verdict, counts={**world.counts, "crash states": states})


class _Run:
    def __init__(self, world: LogTierCluster) -> None:
        self._world = world
        self._model = world.model
        self._rng = world.rng
        self._write_ids = itertools.count(1)
        self._failed: list[str] = []

    async def execute(self) -> None:
        world = self._world
        for name in NODES:
            world.start(name)
        of_nodes = (world.kill, world.power_cut, world.disk_lost, world.bit_rot, world.disk_full, world.pause)
        await asyncio.gather(
            *(self._client() for _ in range(CLIENTS)),
            self._orchestrate(),
            self._inject((*of_nodes, world.pause, world.log_trimmed_early)),
            self._inject((world.log_partitioned, world.log_loses_responses, world.log_restarted)),
            self._inject((world.origin_down, world.origin_slow, world.origin_loses_responses)),
        )
        if not self._model.problems:
            await self._end()
        for name in NODES:
            world.stop(name)

    async def _goes_on(self, after_s: float) -> bool:
        await asyncio.sleep(after_s)
        for name, (_, service) in self._world.nodes.items():
            purged, hwm = service.tier.hot.state.purged, self._model.manifest.hwm
            self._model.require(purged <= hwm, f"{name} has purged up to {purged}, above the HWM {hwm}")
        return self._world.loop.time() < DURATION_S and not self._model.problems

    async def _inject(self, faults: Sequence[Callable[[str], Awaitable[None]]]) -> None:
        interval_s = self._rng.choice((3.0, 12.0))
        while await self._goes_on(self._rng.uniform(0, interval_s)):
            fault = self._rng.choice(faults)
            self._world.counts[f"× {fault.__name__}"] += 1
            await fault(self._rng.choice(NODES))

    async def _orchestrate(self) -> None:
        """Keep raising the low-water mark to just behind the applied entries, unless the shippers raise it."""
        while not self._world.settings.releases and await self._goes_on(self._rng.random()):
            applied = max(service.tier.hot.state.applied for _, service in self._world.nodes.values())
            await self._world.release(max(0, applied - self._rng.randrange(5)))
            self._model.check_marks(await self._world.shared.marks())

    async def _client(self) -> None:
        works: dict[str, Work] = {
            "writes": self._write,
            "reads": self._read,
            "reads of the past": self._read_past,
            "restores": self._restore,
            "rehydrations": self._rehydrate,
        }
        while await self._goes_on(0.6 * self._rng.random() ** 2):
            name = self._rng.choices(list(works), (20, 8, 8, 1, 1))[0]
            if await self._at(self._rng.choice(NODES), works[name]):
                self._world.counts[name] += 1

    async def _at(self, name: str, work: Work, timeout_s: float = TIMEOUT_S) -> bool:
        """Run `work` on the named node, and return whether it succeeded.

        An unexpected error is recorded as a problem.
        """
        if name not in self._world.nodes:
            return False
        owner, service = self._world.nodes[name]

        async def attempt() -> None:
            async with asyncio.timeout(timeout_s):
                await work(service)

        task = self._world.shared.outside(attempt(), owner)
        ended = asyncio.Event()
        task.add_done_callback(lambda _: ended.set())
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(ended.wait(), 2 * timeout_s)
        if not task.done() or (error := task.exception()) is None:
            return task.done()
        is_excused = isinstance(error, LogGap) and self._model.trimmed_by_hand > 0
        is_anomaly = isinstance(error, ChecksumMismatch | OriginCorrupted | LogGap) and not is_excused
        self._model.require(isinstance(error, AmberioError | TimeoutError) and not is_anomaly, f"{name}: {error!r}")
        return False

    async def _end(self) -> None:
        world, model = self._world, self._model
        await asyncio.sleep(3 * TIMEOUT_S)  # for requests that are still on their way
        await self._insist("catch up", NODES[0], self._read)
        await world.release(model.last)
        for _ in range(int(RECOVERY_S)):
            await asyncio.sleep(1.0)
            if (marks := await world.shared.marks()).trimmed == marks.last:
                break
        model.require(marks.trimmed == marks.last, f"the lag does not end: {marks}")
        for write_id in self._failed:
            model.require(not model.has(write_id), f"the write {write_id} was reported as failed, but took effect")
        for name in NODES:
            world.stop(name, erase=True)
            world.start(name)
        for name in NODES:
            await self._insist("read back", name, self._read_back)
        world.counts["expiries"] += bool(model.manifest.floor)
        world.counts["terms"] += marks.term

    async def _insist(self, what: str, name: str, work: Work) -> None:
        until_s = self._world.loop.time() + RECOVERY_S
        while not await self._at(name, work, RECOVERY_S / 4) and not self._model.problems:
            await asyncio.sleep(1.0)
            self._model.require(self._world.loop.time() < until_s, f"{name} cannot {what}, though all is healed")

    async def _write(self, service: LogService) -> None:
        rng, model, write_id = self._rng, self._model, f"w{next(self._write_ids)}"
        path, least_seq = rng.choice(PATHS), model.acknowledged
        known = model.objects(least_seq).get(path)
        condition = rng.choice((NO_CONDITION, Condition("etag_is", known.etag) if known else Condition("absent")))
        if rng.random() < 0.3:
            change: Write = Delete(write_id, version=rng.choice(known.version_ids) if known else 0)
        else:
            content = rng.randbytes(rng.choice((20, 20, 900)))
            stored = await service.objects.store(WholeBody(content), 100)
            etag, is_versioned = hashlib.sha256(content).hexdigest()[:16], rng.random() < 0.15
            change = Put(
                write_id,
                condition,
                etag=etag,
                size_bytes=len(content),
                content_type="",
                updated_at_ms=0,
                body=stored.body,
                parts=stored.parts,
            )
            change = msgspec.structs.replace(change, versioned=is_versioned)
        try:
            seq, result = await service.objects.change(path, change)
        except AmberioError as error:
            self._failed += [] if isinstance(error, OutcomeUnknown) else [write_id]
            raise
        self._observe(seq, least_seq)
        found = model.objects(seq - (result.outcome == "applied")).get(path)
        model.require(apply(change, found).outcome == result.outcome, f"{write_id} is {result.outcome} at {seq}")
        model.require(model.has(write_id) == (result.outcome == "applied"), f"{write_id} is not {result.outcome}")

    async def _read(self, service: LogService) -> None:
        least_seq = self._model.acknowledged
        if service.is_follower and self._rng.random() < 0.5:
            with service.tier.request("recent", least_seq) as request:
                at = await service.tier.at_least(least_seq, service.tier.settings.follower_lag_s)
                self._model.require(at >= least_seq, f"a follower answers at {at}, and was asked for {least_seq}")
                await self._compare(service, request, at)
        else:
            with service.tier.request() as request:
                self._observe(at := await service.tier.now(), least_seq)
                await self._compare(service, request, at)

    async def _read_past(self, service: LogService) -> None:
        at = self._rng.randint(max(0, self._model.manifest.floor - 5), self._model.acknowledged)
        with service.tier.request("past", at) as request:
            await service.tier.at_least(at)
            await self._compare(service, request, at)

    async def _restore(self, service: LogService) -> None:
        """Restore a random path to a past state, and check that it had that state at some point during the call."""
        model, path = self._model, self._rng.choice(PATHS[2:])
        at, before = self._rng.randint(min(model.manifest.floor, model.acknowledged), model.acknowledged), model.last
        try:
            await service.objects.restore(path, at, None, is_dry_run=False)
        except ChecksumMismatch:
            if at >= model.manifest.floor:
                raise
            return
        states = [
            _versions(model.objects(seq).get(path)) for seq in range(min(before, model.acknowledged), model.last + 1)
        ]
        model.require(_versions(model.objects(at).get(path)) in states, f"{path} was not restored to {at}")

    async def _rehydrate(self, service: LogService) -> None:
        await service.objects.rehydrate("bucket/", None)

    async def _read_back(self, service: LogService) -> None:
        report = await service.drill.run()
        self._model.require(not report.problems, f"the drill fails: {report.problems}")
        with service.tier.request() as request:
            await self._compare(service, request, await service.tier.now(), PATHS)

    async def _compare(self, service: LogService, request: str, at: int, paths: Sequence[str] = ()) -> None:
        """Read and list at the sequence number `at`, and compare the results with the model.

        Data may be gone only if `at` is below the log's floor. Without `paths`, one random path is read.
        """
        objects, expected = service.objects, self._model.objects(at)
        try:
            for path in paths or (self._rng.choice(PATHS),):
                head = await objects.head(path, at, request)
                self._model.require(_versions(head) == _versions(expected.get(path)), f"{path} is wrong at {at}")
                if head is not None and head.parts:
                    content = b"".join([piece async for piece in objects.body(head, 0, head.size_bytes)])
                    self._model.require(
                        hashlib.sha256(content).hexdigest()[:16] == head.etag, f"{path} has other bytes"
                    )
            if paths or self._rng.random() < 0.3:
                listed = objects.heads(self._rng.choice(("", "bucket/")), None, at, self._rng.choice((2, 99)))
                found = [(path, head) async for path, head in listed if head.version_ids]
                self._model.require(found == list(expected.items()), f"the list is wrong at {at}")
        except (HistoryExpired, ChecksumMismatch):
            if at >= self._model.manifest.floor:
                raise ChecksumMismatch(f"what was there at {at} is gone, though the floor is lower") from None

    def _observe(self, seq: int, least_seq: int) -> None:
        self._model.require(seq >= least_seq, f"an answer at {seq} came after one at {least_seq}")
        self._model.acknowledged = max(seq, self._model.acknowledged)


def _versions(head: Head | None) -> object:
    return head.versions if head else ()
