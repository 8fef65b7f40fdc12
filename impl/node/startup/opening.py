"""Opens a node's disks and its trace, and completes the previous trace after a crash."""

import asyncio
from collections.abc import Callable, Collection
from contextlib import AbstractAsyncContextManager, ExitStack, nullcontext
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Final

import structlog

from impl.base.environment import Disk
from impl.base.errors import ConfigError, Damaged
from impl.cluster.handshake import NodeIdentity
from impl.cluster.registry.embedded import Cluster
from impl.config.agreed import agreed_values
from impl.config.cluster import NodeSettings
from impl.config.settings import Settings
from impl.host.birth_stamp import BIRTH_STAMP
from impl.node.context import NodeContext
from impl.node.environment import NodeEnvironment
from impl.node.rounds import Rounds
from impl.node.startup.bootstrap import (
    Uninitialised,
    begin_disk_generation,
    begin_first_disk_generation,
    draw_cluster_token,
    require_listed_peer,
)
from impl.node.startup.disks import directories_of, may_do_without, open_by_table, table_of
from impl.node.startup.restored_epoch import (
    RestoredCopy,
    record_copy,
    recorded_copy,
    require_all_deletions,
    require_same_epoch,
)
from impl.node.startup.settings_record import SettingsRecord
from impl.node.topology import MembershipRecord
from impl.protocol.upgrade import OLDEST
from impl.storage import engines
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.layout import DirectoryInUse, cache_file, delete_cache
from impl.storage.memory import MemoryDisk, MemoryQuota
from impl.storage.multidisk.databases import Databases
from impl.storage.multidisk.directories import DataDirectory, Directories
from impl.storage.multidisk.discovery import FoundDisks, find_disks
from impl.storage.reserve import FreeSpace
from impl.storage.store import Store
from impl.tracing.segments import delete_all, move_earlier, require_known_schema, segments_of
from impl.tracing.tracer import FileTrace, NoTrace, Tracer, complete

QUICK_COMPARE_S: Final = 0.1
"""The time for which a starting node waits for its disks' watermarks before it also accepts links from peers."""
COMPARE_S: Final = 1.0
"""The further time for which a starting node waits for other nodes to report the watermarks of its disks.

The nodes that it needs for a quorum respond sooner, or it could not serve anyway.
"""
RESTORED_S: Final = 10.0
"""The time for which a node waits for all other nodes if it starts on a copy, or for the first time after `--restored`.

After `--restored`, the nodes compare their backups. A node that comes up later makes the comparison itself.
"""

log = structlog.get_logger(__name__)
Receive = Callable[[Uninitialised], AbstractAsyncContextManager[object]]
"""A function that returns a context in which other nodes can connect to an uninitialised node."""


@dataclass(frozen=True)
class _Startup:
    """The inputs of one start of a node, and the resources that are derived from them on first use."""

    settings: Settings
    cluster: Cluster
    node_id: str
    environment: NodeEnvironment
    may_migrate: bool = True
    receive: Receive = nullcontext
    versions: list[int] = field(default_factory=lambda: [OLDEST])
    """The cluster versions that this start has found; the highest counts."""
    tokens: list[int | None] = field(default_factory=list)
    """The cluster tokens that this start has found, with None where it found none; the last counts."""

    @property
    def me(self) -> NodeSettings:
        return self.settings.node(self.node_id)

    @property
    def is_durable(self) -> bool:
        return engines.ENGINES[self.settings.storage.engine].is_durable

    @cached_property
    def budget(self) -> MemoryQuota:
        return MemoryQuota(self.settings.storage.memory_bytes_max)

    @cached_property
    def found(self) -> FoundDisks:
        return find_disks(self.me, self.environment.disk_at)

    @cached_property
    def databases(self) -> Databases:
        return Databases(self.settings, self.budget, self.may_migrate)

    @cached_property
    def directories(self) -> Directories:
        space_at = self.environment.space_at if self.is_durable else lambda _: self.budget
        return directories_of(self.me, self.found, self.environment.disk_at, space_at)

    @property
    def disks(self) -> dict[Path, Disk]:
        return {directory.path: directory.disk for directory in self.directories.serving.values()}

    @cached_property
    def record(self) -> MembershipRecord:
        return MembershipRecord(self.disks, self.cluster.first_membership)

    @cached_property
    def agreed(self) -> SettingsRecord:
        return SettingsRecord(self.disks, agreed_values(self.settings))


async def open_node(
    settings: Settings,
    cluster: Cluster,
    node_id: str,
    environment: NodeEnvironment,
    receive: Receive,
    may_migrate: bool,
) -> NodeContext:
    """Lock and open a node's disks, complete its previous trace, begin a new one, and return its context.

    The node asks its peers whether its disks are new, lost or rolled back. If a disk is empty, or the agreed settings
    have changed, it waits for them without a time limit. After an error, everything is closed again.

    Args:
        receive: A function that lets other nodes connect while this node waits.
        may_migrate: If false, data of an older format is refused instead of being migrated.

    Raises:
        ConfigError: A disk or the trace directory cannot be used, or the settings do not fit the cluster.
        DiskFull: There is no space to record the start.
    """
    start = _Startup(settings, cluster, node_id, environment, may_migrate, receive)
    with ExitStack() as undo:
        locks = _lock(start)
        undo.callback(locks.close)
        require_listed_peer(settings, start.record.epochs.current, node_id)
        for directory in start.directories.serving.values():
            directory.reserve.use()
            undo.callback(directory.reserve.keep)
        store = await _open_current_disks(start, undo)
        if settings.external_log and (
            reason := settings.external_log.why_not_shared(len(start.record.epochs.current.present))
        ):
            raise ConfigError(reason)
        start.agreed.confirm()
        _stamp_as_originals(start)
        tracer = _open_trace(start, store)
        undo.callback(tracer.abandon)
        store.start(asyncio.get_running_loop(), tracer)
        rounds = Rounds(node_id, store.records, settings.advanced)
        await rounds.open()
        undo.pop_all()
    free_space = FreeSpace({number: each.reserve for number, each in start.directories.serving.items()})
    await free_space.measure()
    bodies = environment.disk if start.is_durable else MemoryDisk(start.budget)
    if not start.is_durable:
        log.warning(
            "this node keeps its data in memory only, and loses it when it stops",
            disk_generation=store.records.disk_generation,
        )
    identity = _identity(start, store, store.records.incarnation)
    return NodeContext(
        settings,
        environment,
        identity,
        store=store,
        directories=start.directories,
        found=start.found,
        databases=start.databases,
        bodies=bodies,
        free_space=free_space,
        rounds=rounds,
        record=start.record,
        tracer=tracer,
        locks=locks,
    )


def _lock(start: _Startup) -> ExitStack:
    """Lock the data directories of this node, as every change of them must do first.

    Raises ConfigError if another process holds one, or if a later release has written the node's traces.
    """
    if start.settings.trace.enabled and start.settings.trace.directory:
        require_known_schema(start.settings.trace.directory, start.node_id)
    with ExitStack() as locks:
        locks.callback(start.directories.release)
        for directory in start.directories.serving.values():
            try:
                directory.unlock = start.environment.lock(directory.path).release
            except ConfigError as error:
                if isinstance(error, DirectoryInUse) or not may_do_without(start.directories, directory):
                    raise
                start.directories.fail(directory, str(error))
        return locks.pop_all()


def _open_disks(start: _Startup, undo: ExitStack, *, may_lose: bool = False) -> Store:
    """Open the databases of this node, and add their closing to `undo`.

    If `may_lose` is true and other nodes have replicas, a database that is damaged beyond repair is quarantined.
    """
    settings = start.settings
    options = StoreOptions(
        start.node_id,
        settings.limits.cache_bytes,
        start.cluster.wanted.total_slots,
        is_only_copy=lambda: start.record.epochs.current.placement.factor == 1,
        advanced=settings.advanced,
    )

    directories = start.directories

    def open_disk(directory: DataDirectory) -> DataDisk:
        weight = directories.table.disk(directory.number).weight
        return DataDisk(start.databases.open(directory, directory.number), options, weight, directory.reserve)

    def open_or_empty(directory: DataDirectory) -> DataDisk:
        try:
            disk = open_disk(directory)
        except Damaged as error:
            if not may_lose or options.is_only_copy():
                raise
            log.error("a disk is damaged: the node continues without its data", reason=str(error))
            _quarantine_database(start, directory, directory.number, "damaged")
            disk = open_disk(directory)
        undo.callback(disk.abandon)
        return disk

    if start.found.table is not None:
        disks = open_by_table(directories, start.databases, options, open_or_empty, undo)
        return Store(disks, options, directories.table)
    opened = {directory: open_or_empty(directory) for directory in directories.by_number.values()}
    store = Store(list(opened.values()), options)
    for directory, disk in opened.items():
        directory.number = disk.number
    directories.adopt(table_of(start.node_id, store.disks), opened)
    return store


async def _open_current_disks(start: _Startup, undo: ExitStack) -> Store:
    """Open the databases of this node without rolled-back disks, and begin a new disk generation if a disk is empty."""
    while True:  # each rolled-back disk leaves an empty disk, so this ends
        store = _open_disks(start, undo, may_lose=True)
        is_current = store.records.is_initialised and not _may_lack_records(start, store)
        old = await (_rolled_back_disks(start, store) if is_current else _bootstrap(start, store))
        if not old:
            return store
        _quarantine_disks(start, store, old)


def _may_lack_records(start: _Startup, store: Store) -> bool:
    """Return whether a disk is newly missing that may have the only record of a ballot round or an epoch."""
    table = start.found.table
    if table is None or start.record.epochs.current.serving == (start.node_id,):
        return False
    return any(disk.is_failed and not table.disk(disk.number).excluded_at for disk in store.disks.all)


async def _rolled_back_disks(start: _Startup, store: Store) -> Collection[int]:
    """Return the numbers of this node's disks that other nodes show to be outdated. Raises ConfigError."""
    node_id = start.node_id
    if start.record.epochs.current.serving == (node_id,):
        if not store.records.has_served:
            start.versions.append(start.settings.initial_cluster_version)
        start.tokens.append(store.records.cluster_token)
        return _with_copies(start, store, ())
    uninitialised = _uninitialised(start, store)
    try:
        uninitialised.open()
        is_restored = _is_just_restored(store)
        needs_all = is_restored or bool(_copies(start, store))
        has_compared = await uninitialised.has_compared(QUICK_COMPARE_S, needs_all=needs_all)
        if not has_compared or not uninitialised.has_agreed_settings:
            # other nodes may be starting too, and have the same question
            async with start.receive(uninitialised):
                await uninitialised.has_compared(RESTORED_S if needs_all else COMPARE_S, needs_all=needs_all)
                await uninitialised.agree_on_settings()
        if uninitialised.not_restored:
            others = ", ".join(uninitialised.not_restored)
            raise ConfigError(
                f"{node_id} was started with --restored, but not {others}: restore all nodes; "
                f"or empty the disks of {node_id}, and it recovers from the other nodes"
            )
        if is_restored and (copy := _restored_copy(start, store)):
            require_same_epoch(node_id, copy.epoch, uninitialised.restored_epochs, start.disks)
            require_all_deletions([copy.watermarks, *uninitialised.reported_watermarks], start.disks)
        start.versions.append(uninitialised.cluster_version)
        start.tokens.append(uninitialised.cluster_token)
        return _with_copies(start, store, uninitialised.rolled_back_disks)
    finally:
        await uninitialised.close()


def _copies(start: _Startup, store: Store) -> dict[int, Path]:
    """Return the directories of the disks with data that are copies (impl/host/birth_stamp.py), by disk number."""
    used = {disk.number for disk in store.disks.all if disk.disk_generation}
    serving = start.directories.serving
    return {number: at.path for number, at in serving.items() if number in used and start.environment.is_copy(at.path)}


def _with_copies(start: _Startup, store: Store, rolled_back: Collection[int]) -> Collection[int]:
    """Return the numbers of the disks to quarantine: those in `rolled_back`, and with them all disks that are copies.

    No watermark can show that a copy is current, because the last writes before a crash may not have raised one that
    another node has kept. Nor may the node discard a copy on suspicion, because the other replicas may be copies too.
    So the operator must decide, unless the node is alone.

    Raises:
        ConfigError: A disk is a copy, and nothing shows that the node was rolled back.
    """
    copies, node_id = _copies(start, store), start.node_id
    if rolled_back:
        return {*rolled_back, *copies}
    if copies and (len(start.settings.nodes) > 1 or start.record.epochs.current.serving != (node_id,)):
        stamps = " and ".join(str(directory / BIRTH_STAMP) for directory in copies.values())
        raise ConfigError(
            f"{node_id} has a copy of its data directory, which may lack acknowledged writes; if all nodes were "
            f"restored, run `start --restored` on each; if the copy was made after {node_id} last ran, remove "
            f"{stamps}; otherwise move the copy aside, and {node_id} recovers from the other replicas"
        )
    return ()


def _quarantine_disks(start: _Startup, store: Store, old: Collection[int]) -> None:
    """Quarantine the databases of these disks, so that the node treats the disks as empty.

    They are kept in case somebody needs them. Parts stay where they are: their names are their digests, so they are
    still valid, and need not be copied from other nodes again. Raises ConfigError.
    """
    store.abandon()
    _delete_caches(start)  # First, because the next start could not tell a quarantined disk from an empty one.
    for disk in store.disks.all:
        if disk.number in old:
            log.warning("disk was rolled back", disk=str(disk.directory))
            for number in set(start.directories.table.disk(disk.number).copies) & start.directories.serving.keys():
                why = f"rolled-back-{store.watermarks.own[disk.number]}"
                _quarantine_database(start, start.directories.by_number[number], disk.number, why)


def _delete_caches(start: _Startup) -> None:
    """Delete the cache of a node that was restored from a copy. Raises ConfigError if that fails.

    A replica of the cache's index may lose entries, but must never get back those that it has replaced (Cache.tla).
    """
    own = start.settings.cache.directory
    for directory in [own] if own else [each.path for each in start.directories.serving.values()]:
        try:
            delete_cache(file := cache_file(directory, start.node_id), start.environment.disk_at(directory))
        except OSError as error:
            raise ConfigError(f"{file} is outdated, but cannot be deleted: {error.strerror}; check its disk") from None


def _quarantine_database(start: _Startup, directory: DataDirectory, number: int, why: str) -> None:
    kept = engines.quarantine(start.settings.storage.engine, directory.of_database(number), why, directory.disk)
    log.warning("database quarantined; recovering its contents from other nodes", kept=str(kept))


async def _bootstrap(start: _Startup, store: Store) -> Collection[int]:
    """Begin a disk generation on a node with an empty or missing disk, and return an empty collection.

    If other disks turn out to be rolled back, begin nothing, and return their numbers.
    """
    if start.environment.is_new:
        begin_first_disk_generation(store, start.node_id)
        start.versions.append(start.settings.initial_cluster_version)
        start.tokens.append(0)
        return ()
    uninitialised = _uninitialised(start, store)
    async with start.receive(uninitialised):
        try:
            uninitialised.open()
            disk_generations = await uninitialised.reported_disk_generations()
            start.versions.append(uninitialised.cluster_version)
            start.tokens.append(uninitialised.cluster_token)
            used = {disk.number for disk in store.disks.all if disk.disk_generation}
            old = _with_copies(start, store, used.intersection(uninitialised.rolled_back_disks))
            if not old:
                begin_disk_generation(store, uninitialised.topology, disk_generations)
            return old
        finally:
            await uninitialised.close()


def _identity(start: _Startup, store: Store, incarnation: int) -> NodeIdentity:
    copy = _restored_copy(start, store)
    return NodeIdentity(
        start.node_id,
        incarnation,
        start.cluster.cluster_id,
        agreed_values(start.settings),
        copy.epoch if copy else None,
        store.records.cluster_token,
        is_withdrawn=start.agreed.is_withdrawn,
        restored_watermarks=copy.watermarks if copy else {},
    )


def _stamp_as_originals(start: _Startup) -> None:
    """Record that the node's data directories are current, so that only later copies of them count as copies.

    The cache of a copy is deleted, because the origins may have changed since it was made. Raises ConfigError.
    """
    if any(map(start.environment.is_copy, start.disks)):
        _delete_caches(start)
    for directory in start.disks:
        start.environment.stamp_birth(directory)


def _restored_copy(start: _Startup, store: Store) -> RestoredCopy | None:
    return recorded_copy(start.disks) if store.records.is_restored else None


def _is_just_restored(store: Store) -> bool:
    """Return whether this is the node's first start after `--restored`."""
    records = store.records
    return records.is_restored and records.incarnation != records.last_incarnation + 1


def _uninitialised(start: _Startup, store: Store) -> Uninitialised:
    environment = start.environment
    start.agreed.present()
    uninitialised = Uninitialised(
        _identity(start, store, 0),
        start.record.epochs.current,
        start.settings,
        store,
        start.agreed,
        clock=environment.clock,
        random=environment.random,
        network=environment.network,
    )
    uninitialised.epochs.follow(start.record.epochs.enter)
    return uninitialised


def initialise(
    settings: Settings,
    cluster: Cluster,
    node_id: str,
    environment: NodeEnvironment,
    may_migrate: bool = True,
) -> None:
    """Record that the empty disks of a stopped node are new, so that it can start without asking (`--init`).

    Nothing changes if the node is already initialised.

    Raises:
        ConfigError: Only some disks are empty, the node is running, or its storage engine is not durable.
        DiskFull: The record cannot be written.
    """
    start = _Startup(settings, cluster, node_id, environment, may_migrate)
    if not start.is_durable:
        raise ConfigError(
            f"storage.engine is {settings.storage.engine}, which cannot record that it is new: start all nodes "
            "without --init, and they find that out from each other"
        )
    with ExitStack() as undo:
        undo.callback(_lock(start).close)
        store = _open_disks(start, undo)
        if not store.records.is_initialised:
            begin_first_disk_generation(store, node_id)


def accept_copies(
    settings: Settings, cluster: Cluster, node_id: str, environment: NodeEnvironment, may_migrate: bool = True
) -> None:
    """Record on a stopped node that all nodes were restored from copies of their disks (`--restored`).

    The node then keeps its restored data, instead of treating its disks as rolled back. Its cache is deleted, because
    the origins have not gone back in time.

    Raises:
        ConfigError: A disk is empty or missing, or the node is running.
        DiskFull: The record cannot be written.
    """
    start = _Startup(settings, cluster, node_id, environment, may_migrate)
    with ExitStack() as undo:
        undo.callback(_lock(start).close)
        store = _open_disks(start, undo)
        if not store.records.is_initialised or not start.directories.is_whole:
            raise ConfigError(f"a disk of {node_id} is empty: nothing was restored there; start it without --restored")
        _delete_caches(start)
        if not _is_just_restored(store):  # An earlier call has reset the watermarks.
            record_copy(start.disks, node_id, start.record.epochs.current.epoch, store.watermarks)
        store.records.record_restore(store.records.disk_generation + 1)
        _stamp_as_originals(start)


def accept_settings(settings: Settings, cluster: Cluster, node_id: str, environment: NodeEnvironment) -> None:
    """Record on a stopped node that the cluster uses these agreed settings, without asking other nodes.

    The caller guarantees that no node serves with different values. Raises ConfigError if this node is running.
    """
    start = _Startup(settings, cluster, node_id, environment)
    with _lock(start):
        start.agreed.confirm()


def _open_trace(start: _Startup, store: Store) -> Tracer:
    """Complete the last incarnation's trace, then open the one for this incarnation. Raises ConfigError."""
    settings, node_id, environment = start.settings, start.node_id, start.environment
    token = draw_cluster_token(environment.random) if start.tokens[-1] is None else start.tokens[-1]
    if not settings.trace.enabled:
        store.records.begin(max(start.versions), cluster_token=token)
        return NoTrace()
    directory = settings.trace.directory
    assert directory is not None  # the configuration refuses tracing without one
    _make(directory)
    added = sum(
        complete(directory, node_id, store.records.last_incarnation, durable, disk)
        for disk, durable in store.records.events_left()
    )
    added += sum(
        complete(directory, node_id, incarnation, durable, disk)
        for disk, incarnation, durable in store.records.earlier_events()
    )
    if added:
        log.info("completed the trace of the last incarnation", events=added)
    traced = set[int]()
    if settings.trace.is_continuous:
        traced = _move_earlier_traces(directory, node_id)
        _discard_broken_trace(directory, node_id, store)
    traced.update(segment.incarnation for segment in segments_of(directory, node_id))
    store.records.begin(max(start.versions), traced, token)
    tracer = FileTrace(
        directory,
        node_id,
        store.records.incarnation,
        environment.clock.now_ms,
        store.disks.prune_events,
        environment.disk,
        settings.advanced.write_buffer_bytes,
        share=settings.trace.traced_share,
        bytes_max=settings.trace.bytes_max if settings.trace.is_continuous else None,
    )
    tracer.start(start.cluster.cluster_id, start.cluster.node_ids, store.records.version)
    return tracer


def _move_earlier_traces(directory: Path, node_id: str) -> set[int]:
    """Keep the traces of earlier releases from continuous verification, and return their incarnations.

    This release's specs do not describe them. Raises ConfigError.
    """
    try:
        moved = move_earlier(directory, node_id)
    except OSError as error:
        raise ConfigError(f"{directory}: cannot be written: {error.strerror}; check trace.directory") from None
    if moved:
        log.info("moved the traces of an earlier release into a folder of their own", directory=str(directory))
    return {segment.incarnation for segment in moved}


def _discard_broken_trace(directory: Path, node_id: str, store: Store) -> None:
    """Delete the node's traces if its disks do not continue them, so that verification begins again.

    That is so after a restore of the cluster, and if a disk is back with events that belong before others which may
    have been verified. Raises ConfigError.
    """
    records, is_just_restored = store.records, _is_just_restored(store)
    if is_just_restored or any(events for _, _, events in records.earlier_events()):
        if segments_of(directory, node_id):
            reason = "the cluster was restored" if is_just_restored else "a disk has returned with earlier events"
            log.warning("deleting this node's traces; verification restarts", reason=reason, directory=str(directory))
        try:
            delete_all(directory, node_id)
        except OSError as error:
            raise ConfigError(f"{directory}: cannot be written: {error.strerror}; check trace.directory") from None


def _make(directory: Path) -> None:
    try:
        directory.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise ConfigError(f"{directory}: cannot be created: {error.strerror}; check trace.directory") from None
