"""The job that decides when the checkpoint is saved, and which actions wait for it (docs/operate/recovery.md).

- A change of settings waits a limited time for the save, and takes effect even if the save fails. If any origin is in
  write-through mode, the request is then not acknowledged (`require_saved`).
- In write-through mode, a change of tables or volumes is acknowledged only once it is saved (write_through.py).
- A write in write-through mode is acknowledged only once the checkpoint includes its bucket and its master key.
  An outdated checkpoint that lacks them, at an origin that the checkpoint has left, is first replaced with a pointer.
- A deletion is shipped only once no saved table can refer to its object.
- An account can reuse the name of a deleted bucket only once the default origin has the deletions of its objects.
- A master key is retired, and an origin is detached, only once the checkpoint no longer needs it.

In addition, one node periodically saves volumes, the progress of write-back, and anything that others failed to save.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import suppress
from contextvars import ContextVar, copy_context
from dataclasses import dataclass
from functools import partial
from typing import Final

import structlog
from msgspec.structs import replace
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.concurrency import each
from impl.base.errors import (
    AmberioError,
    Fenced,
    ForeignCheckpoint,
    NotReady,
    NotSaved,
    NotShipped,
    OutcomeUnknown,
    Overloaded,
)
from impl.base.model import (
    BUCKETS_START,
    CATALOGS_START,
    ENVELOPE,
    SYSTEM_START,
    VERSIONS_START,
    Head,
    attribute,
    object_of,
)
from impl.keys.cluster_keys import CANARY, ClusterKeys
from impl.origin.definition.origin import KEYS_START
from impl.protocol import site_events as events
from impl.services.buckets.guard import is_marked
from impl.services.buckets.transfers import TransferStatus
from impl.services.external_log import ExternalLog
from impl.services.recovery.contents import section_of
from impl.services.recovery.cutoffs import Cutoffs
from impl.services.recovery.cuts import SettingsCut
from impl.services.recovery.layout import SETTINGS, TABLES_START, VOLUMES, Configuration
from impl.services.recovery.publisher import Cut, Publisher, url_of
from impl.services.recovery.record import RECORD, CheckpointRecord, change_record, is_warehouse, read_record
from impl.services.recovery.sections import CheckpointSection, MissingCut, SectionSources
from impl.services.recovery.trace import CheckpointTrace
from impl.services.registers import is_ours, live_head

THROUGH_S: Final = 10.0
"""The longest time for which a request waits for the checkpoint in write-through mode."""
BRIEF_S: Final = 1.0
"""The longest time for which a request waits for the checkpoint in write-back mode, or after a recent failed save."""
RETRY_S: Final = 0.5
COLLECT_EVERY_PASSES: Final = 6
MARK_EVERY_S: Final = 60.0
FAILURES_MIN: Final = 3
"""The number of consecutive failures to save a section after which the cluster is reported as degraded."""

Outcome = asyncio.Future[AmberioError | None]

log = structlog.get_logger(__name__)


@dataclass
class SettingsChange:
    """The save that includes a request's last change of settings, and the loop's time at which that change was made."""

    save: Outcome | None = None
    made_s: float = 0.0


SETTINGS_CHANGE: Final[ContextVar[SettingsChange | None]] = ContextVar("settings_change", default=None)
"""The place in which `Checkpoints` notes the current request's changes of settings, or None if nobody asks."""


class _Saver:
    """The runner of one section's saves, one at a time. All callers that arrive during a save share the next one."""

    def __init__(self, save: Callable[[], Awaitable[None]]) -> None:
        self._save = save
        self.task: asyncio.Task[None] | None = None
        self.next: Outcome | None = None
        self.began_s = self.ended_s = 0.0
        self.failures = 0
        self.error: AmberioError | None = None

    async def run(self) -> None:
        while (outcome := self.next) is not None:
            self.next, self.began_s = None, asyncio.get_running_loop().time()
            error: AmberioError | None = NotReady("saving was interrupted")
            try:
                await self._save()
                error = None
            except AmberioError as failure:
                if str(error := failure) != str(self.error):
                    log.warning("the cluster's state is not saved", reason=str(error))
            finally:
                self.error, self.ended_s = error, asyncio.get_running_loop().time()
                self.failures = self.failures + 1 if error else 0
                outcome.set_result(error)


class Checkpoints(Job):
    """The job that keeps the checkpoint, the cluster's saved state at an origin, up to date on one node.

    The class implements `CheckpointGuards`. Before `start`, writes do not wait for the checkpoint. Writes through
    `sources.node` must never wait for it, because a save makes writes of its own.
    """

    def __init__(
        self,
        sources: SectionSources,
        sections: Sequence[CheckpointSection],
        publisher: Publisher,
        log_tier: ExternalLog | None,
        keys: ClusterKeys,
        configuration: Callable[[], Configuration],
    ) -> None:
        access, node = sources.origins, sources.node
        settings = access.context.settings.recovery
        self.is_enabled = access.context.settings.is_recoverable
        self._access = access
        self._tracer = access.context.tracer
        self._log_tier = log_tier
        self._node = node
        self._clock = clock = access.context.clock
        self._resolver = resolver = access.resolver
        self._transfers = TransferStatus(node, resolver)
        self._cutoffs = Cutoffs(access, self._after_change)
        self.publisher = publisher
        self.extents = sources.extents
        self._sources = sources
        self._sections = sections
        self._settings_cut = SettingsCut(node.stores()[0], keys, clock, configuration)
        self._context = copy_context()  # that of no request
        self._retiring: tuple[set[str], int] = set(), 0
        self._is_running = False
        self._savers: dict[str, _Saver] = {}
        self._generations: dict[str, int] = {}
        self._replacing = asyncio.Lock()
        self._removals: dict[tuple[str, int], tuple[Outcome, str]] = {}
        """The awaited save and the trace id of each deferred deletion, by (path, generation)."""
        self._shipped: object = None
        self._was_active = False
        self._collected_sequence = 0
        often_s = settings.every_s
        self.tasks = (
            self._task("checkpoint", self._save_changes, often_s),
            self._task("checkpoint of write-back", self._save_progress, often_s),
            self._task("checkpoint of volumes", partial(self.save, VOLUMES), settings.volumes_every_s),
            self._task("checkpoint pointers", self._point, often_s),
            self._task("checkpoint garbage", self._collect_garbage, COLLECT_EVERY_PASSES * often_s),
            self._task("restoring volumes", self.extents.restore_all, often_s),
            BackgroundTask("checkpoint markers", self._mark, every(clock, MARK_EVERY_S), waits_first=True),
        )

    def start(self) -> None:
        self._is_running = True
        super().start()

    async def close(self) -> None:
        self._is_running = False
        await super().close()
        running = [saver.task for saver in self._savers.values() if saver.task is not None]
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)

    def collect(self) -> Iterator[Metric]:
        yield metrics.CHECKPOINTS.of(self.publisher.manifests)
        yield metrics.CHECKPOINT_FAILING.of(len(self.problems()))

    def problems(self) -> list[str]:
        """Return a health message for each section whose saves keep failing, if this node does the periodic saves."""
        savers = self._savers.items() if self.is_responsible() else ()
        failed = {name: saver.error for name, saver in savers if saver.failures >= FAILURES_MIN}
        return [f"the {name} are not saved at the origin: {error}" for name, error in failed.items()]

    def is_responsible(self) -> bool:
        """Return whether this node currently does the cluster's periodic checkpoint work.

        The result is false if there is no exclusive origin or no quorum.
        """
        return bool(self._resolver.tiers()) and is_ours(self._node, RECORD) and self._node.no_quorum() is None

    def cut(self, section: str) -> Cut:
        """Return the `Cut` that takes snapshots of a section, or a `MissingCut` if its component is not installed."""
        for kind in self._sections:
            if section.startswith(kind.start):
                return kind.cut(section.removeprefix(kind.start))
        return self._settings_cut if section == SETTINGS else MissingCut(self._sources, section)

    async def sections(self, record: CheckpointRecord) -> list[str]:
        """Return the names of all checkpoint sections, saved or not, except the section of volumes.

        Raises:
            NoQuorum: The table catalogs cannot be listed.
        """
        names, after = [SETTINGS, *record.published.digests, *self._savers], None
        while items := (await self._node.list(CATALOGS_START, 1, after, False)).items:
            names += filter(None, (section_of(items[0][0]),))
            after = "/".join(items[0][0].split("/")[:3]) + "/\U0010ffff"
        return [name for name in dict.fromkeys(names) if name != VOLUMES]

    async def save(self, section: str) -> None:
        """Save a section, and wait until the checkpoint includes all changes made to it before this call.

        Nothing is done if the job is not running, or if there is no origin for a checkpoint.

        Raises:
            AmberioError: The save failed.
        """
        if self._is_running and (error := await asyncio.shield(self._begin(section))):
            raise error

    async def save_for_recovery(self, section: str) -> None:
        """Save a section, and wait until every checkpoint that a recovery accepts has all its earlier changes.

        Raises:
            AmberioError: The save failed, or an outdated checkpoint could not be replaced.
        """
        await self.save(section)
        await self._replace_outdated()
        if not self._is_running:  # `save` has done nothing
            raise NotReady("saving was interrupted")

    async def save_all(self) -> None:
        """Save every section of the checkpoint, including volumes. Raise `AmberioError` at the first failure."""
        for name in (*await self.sections(await read_record(self._node)), VOLUMES):
            await self.save(name)

    # -- what waits for the checkpoint

    async def before_response(self, path: str, head: Head) -> None:
        """Wait until the checkpoint is recent enough to acknowledge the write that produced `head`.

        A change of settings waits a limited time, and never fails here, so that an operation with several steps takes
        effect in an outage. An object in write-through mode waits until its bucket and its master key are saved.

        Raises:
            OutcomeUnknown: An object was written, but the settings that it needs could not be saved.
        """
        if not self._is_running:
            return
        if not path.startswith(SYSTEM_START):
            if head.origin and self._is_through(path):
                await self._require_settings(path, head)
        elif not _is_preparatory(path, head) and not any(kind.is_preparatory(head) for kind in self._sections):
            await self._after_change(path)

    async def require_saved(self, change: SettingsChange, *, may_move: bool) -> None:
        """Wait until no recovery would undo a request's change of settings, if any origin is in write-through mode.

        If `change` has no save, the call waits for all earlier changes. If `may_move` is true, the request may have
        begun to move the checkpoint, and so does not wait until the former origin has a pointer.

        Raises:
            NotSaved: The settings were not saved within `THROUGH_S` of the change.
        """
        if not (self._is_running and self._has_write_through()):
            return
        save, made_s = change.save, change.made_s or asyncio.get_running_loop().time()
        with suppress(TimeoutError):
            async with asyncio.timeout_at(made_s + THROUGH_S):
                while self._is_running:
                    try:
                        if error := await asyncio.shield(save or self._begin(SETTINGS)):
                            raise error
                        return None if may_move else await self._replace_outdated()
                    except (Fenced, ForeignCheckpoint):  # no recovery reads a checkpoint of this site there
                        return
                    except AmberioError:  # The client may not be one that should learn about the origin.
                        save = None
                    await self._clock.sleep(RETRY_S)
        raise NotSaved("the change is in effect, but is not saved at the origin yet, so a recovery could undo it")

    async def before_removal(self, path: str, head: Head) -> None:
        """Wait until the tables of a bucket are saved, so that an object's deletion may be sent to the origin.

        An older checkpoint might still refer to the object. This is `ShipRemoval` in Checkpoint.tla.

        Raises:
            Overloaded: The save has failed or is still running. The caller must try again later.
            NoQuorum: Too few replicas responded.
        """
        bucket = object_of(path).partition("/")[0]
        if not await is_warehouse(self._node, bucket):
            return
        section, removal = TABLES_START + bucket, (path, head.generation)
        outcome, trace_id = self._removals.pop(removal, None) or (None, self._tracer.new_id())
        if outcome is None or (outcome.done() and outcome.result()):
            self._tracer.emit(events.DeferRemoval(section, trace_id))
            outcome = self._begin(section)
        # not for long: this holds up the shipments that the checkpoint may wait for
        await asyncio.wait([outcome], timeout=self._left_s(section, is_through=self._is_through(object_of(path))))
        if not outcome.done() or not isinstance(outcome.result(), ForeignCheckpoint | None):
            if len(self._removals) >= self._node.advanced.shipment_timers_max:
                self._removals.popitem()
            self._removals[removal] = outcome, trace_id
            raise Overloaded(f"the deletion waits until the {section} are saved, which may still name the object")
        self._trace_removal(section, trace_id, outcome)

    async def before_logged_removal(self, path: str) -> None:
        """Wait until the tables of the path's bucket are saved, so that its deletion may go into the external log.

        Raises:
            Overloaded: The save failed, or took longer than `THROUGH_S`.
            NoQuorum: Too few replicas responded.
        """
        bucket = path.partition("/")[0]
        if not bucket or not await is_warehouse(self._node, bucket):
            return
        outcome = self._begin(section := TABLES_START + bucket)
        self._tracer.emit(events.DeferRemoval(section, trace_id := self._tracer.new_id()))
        await asyncio.wait([outcome], timeout=THROUGH_S)
        if not outcome.done() or not isinstance(outcome.result(), ForeignCheckpoint | None):
            raise Overloaded(f"the {section} are not saved yet, and may name the object; nothing was deleted")
        self._trace_removal(section, trace_id, outcome)

    async def before_attachment(self, bucket: str) -> None:
        """Record that the default origin's copies of a bucket's objects are about to become stale (cutoffs.py)."""
        await self._cutoffs.before_attachment(bucket)

    async def release_name(self, bucket: str) -> None:
        """Wait until the default origin has all deletions under a bucket name, so that the name can be reused.

        Raises:
            Overloaded: The deletions were not shipped within `THROUGH_S`.
            AmberioError: Another request to the cluster or the origin failed.
        """
        prefix, lister = f"{bucket}/", self._access.registers.requests.lister
        starts = () if self._resolver.default is None else (prefix, VERSIONS_START + prefix)
        try:
            async with asyncio.timeout(THROUGH_S):
                for start in starts:  # in this order: the shipment of an object queues its versions
                    if (await lister.page(start, 1, None, include_deleted=True)).items:
                        await self._access.backlogs.drain(bucket, (prefix,))
                await self._cutoffs.before_creation(bucket)
        except (TimeoutError, NotShipped):  # its message names a key of the former owner
            raise Overloaded(f"a former bucket {bucket} is still being deleted in the origin; try later") from None

    async def release_keys(self, key_ids: Collection[str]) -> None:
        """Save the settings again, so that a recovery no longer needs these master keys.

        The caller must already have resealed every object that used the keys. A deleted or replaced one cannot be
        resealed, and may still be at its origin or on its way there. So the backlog of the first call is awaited.

        Raises:
            AmberioError: The backlog is not shipped or the save failed, so the keys must not be retired yet.
        """
        if any("write_back" in tier.origin.modes for tier in self._resolver.tiers()):
            if self._retiring[0] != set(key_ids):
                self._retiring = set(key_ids), await self._access.backlogs.exact_stamp()
            try:
                async with asyncio.timeout(THROUGH_S):
                    await self._access.backlogs.drain(None, ("",), stamp=self._retiring[1])
            except TimeoutError:
                raise Overloaded("earlier writes are not shipped yet, so an origin may need these keys") from None
        if (await self.publisher.locate())[1] is not None:
            await change_record(self._node, lambda found: replace(found, retired_keys=tuple(sorted(key_ids))))
            with suppress(ForeignCheckpoint):
                await self.save(SETTINGS)

    async def release_origin(self, bucket: str) -> None:
        """Move the checkpoint away from any origin that a bucket is leaving, before the bucket's transfer ends.

        The bucket's tables are also saved, and its cutoff (cutoffs.py) is updated.

        Raises:
            NotReady: Volumes are still being restored from that origin.
            AmberioError: A save failed, so the transfer must not end yet.
        """
        if await is_warehouse(self._node, bucket):
            with suppress(ForeignCheckpoint, Fenced):
                await self.save(TABLES_START + bucket)
        route = await self._resolver.route(f"{bucket}/")
        if route.transfer == "attach":
            with suppress(Fenced):  # no recovery of this site reads that origin
                await self._cutoffs.after_attachment(bucket)
        if route.former is None or route.former.origin.is_read_only:
            return
        _, home = await self.publisher.locate()
        if home is not None and home.id == route.former.id:
            raise NotReady("volumes are still being restored from this origin")
        with suppress(ForeignCheckpoint):
            await self.save(SETTINGS)
            await self._replace_outdated()
        await self.publisher.vacate(route.former, url_of(home) if home and route.transfer == "move" else "")

    def _trace_removal(self, section: str, trace_id: str, outcome: Outcome) -> None:
        """Record that a deletion proceeds, unless the checkpoint is another site's and so names none of our objects."""
        if trace_id and not (outcome.done() and isinstance(outcome.result(), ForeignCheckpoint)):
            self._tracer.emit(events.ShipRemoval(section, trace_id))

    def _begin(self, section: str) -> Outcome:
        saver, loop = self._savers.setdefault(section, _Saver(partial(self._save, section))), asyncio.get_running_loop()
        saver.next = saver.next or loop.create_future()
        if saver.task is None or saver.task.done():
            saver.task, saver.began_s = self._context.copy().run(loop.create_task, saver.run()), loop.time()
        return saver.next

    async def _save(self, section: str) -> None:
        if section != SETTINGS and SETTINGS not in (await self.publisher.locate())[0].published.digests:
            await self.save(SETTINGS)
        if has_tables := section.startswith(TABLES_START):
            self._tracer.emit(events.BeginSave(section))
        await self.publisher.save(section, self.cut(section))
        if has_tables:
            self._tracer.emit(events.EndSave(section))

    def _left_s(self, section: str, *, is_through: bool) -> float:
        """Return the number of seconds for which a caller may still wait for the running save of a section.

        All callers share one deadline, so a stuck save delays only the first request of a queue.
        """
        saver, now_s = self._savers[section], asyncio.get_running_loop().time()
        is_failing = saver.error is not None and now_s - saver.ended_s < THROUGH_S
        return max(0, saver.began_s + (THROUGH_S if is_through and not is_failing else BRIEF_S) - now_s)

    async def _after_change(self, path: str) -> None:
        if self._is_running and (section := section_of(path)) not in (None, VOLUMES):
            with suppress(AmberioError):  # it counts as lag
                await self._await_change(path, str(section))

    async def _await_change(self, path: str, section: str) -> None:
        if path.startswith(BUCKETS_START):
            await self._resolver.route(f"{path.removeprefix(BUCKETS_START)}/")  # it may have the first origin
        outcome = self._begin(section)
        if section.startswith(TABLES_START):
            return  # the catalog waits at the end of its transaction
        if (change := SETTINGS_CHANGE.get()) is not None:
            change.save, change.made_s = outcome, asyncio.get_running_loop().time()
        is_through = not self._resolver.tiers() or self._has_write_through()  # none, if this node has just started
        await asyncio.wait([outcome], timeout=max(BRIEF_S, self._left_s(section, is_through=is_through)))

    def _has_write_through(self) -> bool:
        origins = (tier.origin for tier in self._resolver.tiers())
        return any("write_through" in origin.modes and not origin.is_read_only for origin in origins)

    def _is_through(self, path: str) -> bool:
        return (tier := self._resolver.latest(path)) is not None and tier.mode_of(path) == "write_through"

    async def _require_settings(self, path: str, head: Head) -> None:
        try:
            needed = {CANARY: 1}
            buckets = [BUCKETS_START + bucket] if (bucket := self._resolver.bucket_of(path)) else []
            for register in buckets + [CANARY] * bool(attribute(head.attributes, ENVELOPE)):
                if (found := await live_head(self._node, register)) is not None:
                    needed[register] = found.generation
            if not await self._is_saved(needed):
                async with asyncio.timeout(THROUGH_S):
                    await self.save(SETTINGS)
                    if not await self._is_saved(needed):
                        await self._replace_outdated()
        except ForeignCheckpoint:
            self._generations |= needed
        except (AmberioError, TimeoutError) as error:
            raise OutcomeUnknown(
                f"{path!r} is written, but the settings of its bucket are not yet saved at an origin: "
                f"{str(error) or 'it does not answer'}; repeat the request"
            ) from error

    async def _is_saved(self, needed: dict[str, int]) -> bool:
        """Return whether every checkpoint that a recovery accepts has these generations (spec: `RelyOnSettings`)."""
        if all(self._generations.get(path, 0) >= generation for path, generation in needed.items()):
            return True
        record = await read_record(self._node)
        for path, generation in needed.items():
            saved = record.saved_generations(path)
            if min(saved) < generation:
                return False
            CheckpointTrace(self._tracer).rely(record, path, generation)
            self._generations[path] = min(saved)
        return True

    async def _replace_outdated(self) -> None:
        """Complete the checkpoint at its new origin, and then replace the outdated checkpoints with pointers."""
        async with self._replacing:
            record, home = await self.publisher.locate()
            if home is None or not record.outdated:
                return
            for name in (*await self.sections(record), VOLUMES):
                if name not in record.published.digests:  # an outdated checkpoint may have the only copy
                    await self.save(name)
            if not self._is_running:  # `save` has done nothing
                raise NotReady("saving was interrupted")
            for outdated in record.outdated:
                await self.publisher.replace_outdated(outdated, home)

    # -- periodic work

    def _task(self, name: str, work: Callable[[], Awaitable[None]], interval_s: float) -> BackgroundTask:
        async def run_pass() -> None:
            if self.is_responsible():
                with suppress(ForeignCheckpoint):  # `problems` has it
                    await work()

        return BackgroundTask(name, run_pass, every(self._clock, interval_s), waits_first=True)

    async def _save_changes(self) -> None:
        for name in await self.sections(await read_record(self._node)):
            self._begin(name)
        if VOLUMES in self._savers and self._savers[VOLUMES].error:
            self._begin(VOLUMES)

    async def _save_progress(self) -> None:
        """Wait for pending write-back, and then advance the checkpoint's `complete_until_ms`.

        The manifest is not rewritten if nothing was shipped recently, so that an idle cluster sends no requests.
        """
        tiers, log_tier = self._resolver.tiers(), self._log_tier
        is_behind = log_tier is not None or any("write_back" in tier.origin.modes for tier in tiers)
        if not is_behind and self._shipped is None:
            return
        began_ms = self._node.quorum_time().earliest_ms
        record, home = await self.publisher.locate()
        if home is None or any([await self._transfers.progress(tier.bucket) for tier in tiers]):
            return
        for name in await self.sections(record):
            await self.save(name)
        states = await self._access.backlogs.drain(None, ("",))
        if log_tier is not None and await log_tier.last_seq() > log_tier.shipped_seq:
            await log_tier.await_shipped()
        counts = {node: state.shipped for node, state in states.items()}
        shipped = counts, log_tier and log_tier.shipped_seq, record.published.digests
        if shipped != self._shipped or self._was_active:
            await self.publisher.complete_until(began_ms)
        self._was_active = shipped != self._shipped  # what was shipped may be from after `began_ms`
        self._shipped = shipped if is_behind else None

    async def _point(self) -> None:
        await self._replace_outdated()
        tiers = [tier for tier in self._resolver.tiers() if tier.bucket and not tier.origin.is_read_only]
        await each(self.publisher.point, [tier for tier in tiers if not tier.origin.is_detaching])

    async def _mark(self) -> None:
        if is_ours(self._node, RECORD) and self._node.no_quorum() is None:  # The site may have left its last origin.
            await self.publisher.markers.retry()

    async def _collect_garbage(self) -> None:
        if (sequence := (await read_record(self._node)).published.sequence) != self._collected_sequence:
            await self.publisher.collect_garbage()
            self._collected_sequence = sequence


def _is_preparatory(path: str, head: Head) -> bool:
    """Return whether a write of a system register has no effect on clients until another write follows."""
    return path.startswith((CANARY, KEYS_START)) or head.marker or is_marked(head)
