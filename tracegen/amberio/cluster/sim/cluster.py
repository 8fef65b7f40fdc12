"""The simulated backend: implements `tracegen/core/cluster.py` with nodes, network and disks in virtual time."""

import asyncio
import contextvars
import dataclasses
import functools
import hashlib
import random
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, nullcontext, suppress
from functools import partial
from itertools import islice
from typing import Final, cast
from urllib.parse import unquote

import msgspec

from impl.base.model import INLINE_BODY_BYTES_MAX
from impl.cluster.secret import Secret
from impl.components.logtier.settings import LogSettings
from impl.config.cluster import NodeSettings
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.config.settings import Settings
from impl.config.tiers import CacheSettings
from impl.protocol.membership import Membership
from impl.storage.engine import Engine
from impl.storage.engines import ENGINES, EngineOptions, open_engine
from impl.storage.memory import MemoryQuota
from impl.storage.sqlite.engine import Sqlite
from tracegen.amberio.cluster import foreign
from tracegen.amberio.cluster.client.retrying import BLOBS
from tracegen.amberio.cluster.next_release import as_next_release
from tracegen.amberio.cluster.sim.audits import stripes
from tracegen.amberio.cluster.sim.audits.disks import audit, corrupt_rows, rows_left, unstored
from tracegen.amberio.cluster.sim.audits.failure_detector import DetectorAudit
from tracegen.amberio.cluster.sim.audits.membership import misplaced
from tracegen.amberio.cluster.sim.audits.queries import audit_queries
from tracegen.amberio.cluster.sim.audits.quiescence import Quiescence
from tracegen.amberio.cluster.sim.audits.stripes import untraced
from tracegen.amberio.cluster.sim.audits.upgrades import VersionAudit
from tracegen.amberio.cluster.sim.corruption import corrupt_database, corrupt_log, corrupt_table, detectable_rollbacks
from tracegen.amberio.cluster.sim.disks import SimDisks
from tracegen.amberio.cluster.sim.environment import EPOCH_MS
from tracegen.amberio.cluster.sim.glitching import Glitching
from tracegen.amberio.cluster.sim.http import SimRequest, draw_transfer
from tracegen.amberio.cluster.sim.inside import Inside
from tracegen.amberio.cluster.sim.network import SimNetwork, Way
from tracegen.amberio.cluster.sim.node import SimNode
from tracegen.amberio.cluster.sim.origin import SimBucket
from tracegen.amberio.cluster.sim.settings import (
    SECRET,
    body_settings,
    cluster_table,
    draw_limits,
    draw_origin_limits,
    settings_of,
)
from tracegen.amberio.cluster.sim.simulation import quiet_logs
from tracegen.amberio.cluster.sim.transport import SimTransport
from tracegen.amberio.cluster.sim.triggers import Triggers
from tracegen.amberio.cluster.sim.vfs import SimDisk
from tracegen.amberio.cluster.upgrades import AmberioUpgrades
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, NO_ORIGIN, ClusterShape, OriginShape, SharedOriginShape
from tracegen.backends.sim.loop import Owner, SimLoop
from tracegen.core.bandwidth import Channel
from tracegen.core.cluster import ExistingObject, NodeState, ProbeResult, Response
from tracegen.core.errors import HitByAnotherFault, Lost, NotSent
from tracegen.core.run_paths import RunPaths

FSYNC_S: Final = (0.0003, 0.003)
WATCH_EVERY_S: Final = 0.04
LATE_SHARE: Final = 0.1
LATE_S_MAX: Final = 0.004
"""The longest delay before a node's event loop learns that a thread has finished. `LATE_SHARE` says how often."""
LATENCY_S: Final = (0.0001, 0.002)
BYTES_PER_S: Final = 5e6
TRY_AGAIN_S: Final = 0.01
OUT_AFTER_S: Final = 2.0
PROBE_BYTES: Final = 64
AUDITED_MAX: Final = 3
"""The maximum number of nodes whose responses to queries are compared with their rows in the end."""
SHORT_GRACE_S: Final = 1.0
"""The grace period below which parts may be garbage-collected while their object is still being written."""


class SimWire:
    """The harness's controls of the simulated link from one node to another. Implements `Wire` and `Frames`."""

    def __init__(self, network: SimNetwork, source: str, target: str) -> None:
        self._network = network
        self._source = source
        self._target = target

    @property
    def way(self) -> Way:
        return self._network.ways[self._source, self._target]

    @property
    def passed_bytes(self) -> int:
        return self.way.passed_bytes

    def open(self) -> None:
        self._network.open(self._source, self._target)

    def cut(self) -> None:
        self.way.is_cut = True
        self._network.reset(self._source, self._target)

    def stall(self) -> None:
        self.way.is_stalled = True

    def delay(self, delay_s: float, jitter_s: float, seed: str) -> None:
        self.way.delay_s, self.way.jitter_s = delay_s, jitter_s

    def limit(self, channel: Channel | None) -> None:
        if self.way.channel:
            self.way.channel.lift()
        self.way.channel = channel

    def drop_connections(self) -> int:
        return self._network.reset(self._source, self._target)

    @property
    def mangled_frames(self) -> int:
        return self.way.mangled_frames

    @property
    def vanished_bytes(self) -> int:
        return self.way.vanished_bytes

    def mangle(self, drop: float, double: float, overtake: float, alter: float) -> None:
        self.way.drop, self.way.double, self.way.overtake, self.way.alter = drop, double, overtake, alter

    def halve(self) -> int:
        return self._network.halve(self._source, self._target)


class SimCluster:
    """A simulated cluster for one run, which also audits its nodes' disks and memory.

    The class implements `Cluster`, and the further interfaces that the faults in `tracegen/faults` need. `stop` returns
    the problems that the audits have found.

    Args:
        trace: Whether each incarnation of a node writes its trace into `run_paths.traces`.
        settings: The nodes' settings, in place of those derived from the other arguments. If they are given, the final
            audits are skipped, because these rely on the derived settings.
    """

    def __init__(
        self,
        shape: ClusterShape,
        run_paths: RunPaths,
        loop: SimLoop,
        seed: str,
        *,
        origin: OriginShape = NO_ORIGIN,
        shared_origin: SharedOriginShape | None = None,
        trace: bool = True,
        advanced: AdvancedSettings = ADVANCED_DEFAULTS,
        settings: Settings | None = None,
    ) -> None:
        quiet_logs()
        self.loop = loop
        loop.latency = self._work_s
        loop.lateness = functools.partial(self._lateness_s, random.Random(f"{seed}/late"))
        self._draw = random.Random(f"{seed}/sim")
        rng, secret = random.Random(f"{seed}/network"), Secret(SECRET)
        self.network = SimNetwork(loop, shape.node_ids, rng, LATENCY_S, BYTES_PER_S, secret)
        self._run_paths = run_paths
        self._is_audited = settings is None
        self._names = shape.node_ids
        self._audits_detector = shape.feature == "failure_detector"
        self._is_grace_short = 0 < shape.parts_grace_s < SHORT_GRACE_S
        self._stable_epoch = 0
        self.upgrades = AmberioUpgrades(self, set())
        self._version_audit = VersionAudit(shape.version, self.upgrades)
        self._problems: list[str] = []
        self._paths: dict[str, None] = {}
        self._removed_files: dict[str, list[str]] = {name: [] for name in self._names}
        self._named_stripes: dict[str, dict[stripes.Named, list[str]]] = {name: {} for name in self._names}
        limits = draw_limits(random.Random(f"{seed}/limits"), shape)
        traces = run_paths.traces if trace else None
        settings = settings or settings_of(shape, traces, run_paths.disks, limits, origin, advanced=advanced)
        if shared_origin:
            cache = CacheSettings(shared_origin.cache_bytes, trace_file=run_paths.cache_trace)
            settings = msgspec.structs.replace(settings, cache=cache)
        self._settings, self._is_cache = settings, shared_origin is not None
        self._evicts = origin.evict_above_bytes > 0
        self._bucket: SimBucket | None = None
        if origin.is_there:
            rng = random.Random(f"{seed}/archive")
            self._bucket = SimBucket(loop, rng, self._names, origin.request_lifetime_s, part_bytes=advanced.part_bytes)
        origin_limits = draw_origin_limits(random.Random(f"{seed}/archive-limits"), shape, origin.request_lifetime_s)
        table = cluster_table(shape)
        self._table = cluster_table(dataclasses.replace(shape, spares=0))  # as it is in the end
        if wrong := next((nodes for nodes in table.table if len(set(nodes)) != shape.factor), None):
            self._problems.append(f"the replication factor is {shape.factor}, and a slot is on {', '.join(wrong)}")
        self._disks = {node.node_id: self._made(node, seed) for node in settings.nodes}
        self._databases = {node.node_id: self._databases_of(node) for node in settings.nodes}
        self._lost_registers: set[str] = set()
        self._copied_ms: dict[str, int] = {}
        self._ends_ms: list[tuple[str, int]] = []
        self._nodes = {
            name: SimNode(
                name,
                settings,
                table,
                loop,
                self.network,
                self._disks[name],
                random.Random(f"{seed}/node/{name}"),
                origin_limits,
            )
            for name in self._names
        }
        for node in self._nodes.values():
            node.on_removed = functools.partial(self._removed, node)
            if shape.later_code != "same":
                node.later_bodies = body_settings(shape.later_code, shape)
        self.has_origin_faults = self._is_cache
        """Whether origin faults hit the routes to `sim_bucket` even if the cluster has no default origin."""
        self.sim_bucket = self._bucket or SimBucket(loop, random.Random(f"{seed}/archive"), self._names)
        """The simulated S3 bucket, which nodes reach at the address of any origin."""
        self.transports = {
            name: SimTransport(self.sim_bucket, name, random.Random(f"{seed}/{name}")) for name in self._names
        }
        for name, transport in self.transports.items():
            self._nodes[name].open_transport = transport.open
        self.passed_on: set[bytes] = set()
        """The bodies that an origin other than `sim_bucket` has stored, and that need not be on any node's disk."""
        self.glitching = Glitching(loop, self._nodes)
        self.triggers = Triggers(loop, self._nodes)
        self._found(shape)
        self._quiescence = Quiescence(tuple(self._nodes.values()), shape, origin)
        self.pace = random.Random(f"{seed}/pace") if shape.limits == "small" else None
        """The random generator for the speed at which clients transfer bodies, or None for instant transfers."""
        self._release = ExitStack()
        if shape.version:
            self._release.enter_context(as_next_release())

    def _found(self, shape: ClusterShape) -> None:
        self.shape = shape
        self.least_write_quorum = shape.min_write_replicas
        """The smallest write quorum that the cluster has had, or has been asked for."""
        self.first_membership = cluster_table(shape).first_membership
        self._audited: Membership | None = None

    def latest_membership(self) -> Membership:
        """Return the newest membership that a running node is in, or the last one seen if no node runs."""
        known = (inside.running.node.membership() for node in self._nodes.values() if (inside := node.inside()))
        return max(known, key=lambda membership: membership.epoch, default=self._audited or self.first_membership)

    def _audit_placement(self, now: Membership) -> None:
        if self._audited is None or now.epoch > self._audited.epoch:
            self._audited = now
            self._problems += (
                f"epoch {now.epoch}: {line}" for line in islice(misplaced(self.first_membership, now), 1)
            )

    def _made(self, node: NodeSettings, seed: str) -> SimDisk | SimDisks:
        name = node.node_id
        if len(node.disks) == 1:
            return SimDisk(f"{name}-{id(self):x}", random.Random(f"{seed}/disk/{name}"))
        disks = {
            disk.path: SimDisk(f"{name}-{number}-{id(self):x}", random.Random(f"{seed}/disk/{name}/{number}"))
            for number, disk in enumerate(node.disks, start=1)
        }
        return SimDisks(disks, random.Random(f"{seed}/bad-disk/{name}"))

    def _databases_of(self, node: NodeSettings) -> list[Callable[[], Engine]]:
        """Return a function that opens the engine for each disk of a node, or none if the engine is not durable."""
        disk, name = self._disks[node.node_id], self._settings.storage.engine
        durable = node.disks if ENGINES[name].is_durable else ()
        return [
            partial(open_engine, name, each.path, EngineOptions(disk.at(each.path), MemoryQuota(0))) for each in durable
        ]

    def numbered_disks(self, node: str) -> dict[int, SimDisk]:
        """Return a node's disks by number. As in the node itself, they count from 1 in their configured order."""
        settings = next(each for each in self._settings.nodes if each.node_id == node)
        return {number: self._disks[node].at(disk.path) for number, disk in enumerate(settings.disks, 1)}

    def now_ms(self) -> int:
        """Return the simulated wall-clock time in milliseconds since the Unix epoch, without any node's skew."""
        return EPOCH_MS + int(self.loop.time() * 1000)

    @property
    def nodes(self) -> tuple[str, ...]:
        return self._names

    @property
    def origin(self) -> SimBucket | None:
        return self.sim_bucket if self.has_origin_faults else self._bucket

    def sim_node(self, node: str) -> SimNode:
        return self._nodes[node]

    def _work_s(self, owner: Owner | None) -> float:
        """Draw the duration of one piece of work on a node's disk, or on one of its threads."""
        work_s = self._draw.uniform(*FSYNC_S)
        return work_s if owner is None else work_s + self._disks[owner.name].next_delay_s()

    def _lateness_s(self, draw: random.Random, owner: Owner | None) -> float:
        """Draw the delay before a thread's result reaches the event loop, including the time of any slow syncs."""
        late_s = draw.uniform(0, LATE_S_MAX) if draw.random() < LATE_SHARE else 0.0
        return late_s if owner is None else late_s + self._disks[owner.name].syncs_took_s()

    def acknowledged(self, target: str, body: bytes, *, is_encrypted: bool) -> None:
        """Check that the body of a write that was just acknowledged is durable on enough disks.

        A violation is recorded for `stop` to return. The digests of an encrypted body are unknown here, so it is only
        checked that no disk has the plaintext. Inline bodies, and the writes of a shared cache, are not checked.

        Args:
            target: The request's URL path, for messages.
        """
        if self._is_cache:
            return
        if self._settings.bodies.codes and len(body) > INLINE_BODY_BYTES_MAX:
            self._note_named_stripes()
        if is_encrypted:
            if self._is_audited and any(
                disk.is_durable(hashlib.sha256(body).hexdigest()) for disk in self._disks.values()
            ):
                self._problems.append(f"the write of {target} is said to be encrypted, but a disk has its plaintext")
        elif len(body) > INLINE_BODY_BYTES_MAX and self._settings.storage.engine != "memory":
            had_part = self._bucket.had_part if self._bucket is not None else lambda _: False
            quorum = self.least_write_quorum
            self._problems += unstored(
                self._disks,
                target,
                body,
                quorum,
                had_part,
                is_grace_short=self._is_grace_short,
                part_bytes=self._settings.advanced.part_bytes,
            )

    def _note_named_stripes(self) -> None:
        """Record the stripes of the current heads for the audit `untraced`, as most heads are later replaced."""
        for name, node in self._nodes.items():
            if inside := node.inside():
                self._named_stripes[name] |= stripes.named_by([inside])

    def _removed(self, node: SimNode, file: str) -> None:
        self._removed_files[node.name].append(file)
        insides = (inside for each in self._nodes.values() if (inside := each.inside()))
        node.violations |= dict.fromkeys(stripes.after_deletion(self._disks, insides, node.name, file))

    def asked(self, path: str) -> None:
        """Record that a client has sent a request for a path, so that the periodic audit checks its parts."""
        self._paths[path] = None

    def _keep_watch(self) -> None:
        for node in self._nodes.values():
            node.check_marks()
            node.check_parts(self._paths, self._may_lack_parts)
            if inside := node.inside():
                self._audit_placement(inside.running.node.membership())
                node.violations |= dict.fromkeys(f"{node.name} {what}" for what in inside.beyond_bounds())
                if inside.is_ready_too_soon:
                    self._problems.append(f"{node.name} says that it is ready, and has not caught up")
                if inside.is_ready_too_long:
                    node.violations[f"{node.name} says that it is ready, and is not an active member"] = None
        if self.shape.version:
            self._problems += self._version_audit.check(self._nodes.values())
        if self._settings.bodies.codes:
            self._watch_removals()
        self.loop.call_later(WATCH_EVERY_S, self._keep_watch, context=contextvars.Context())

    def _watch_removals(self) -> None:
        insides = [inside for node in self._nodes.values() if (inside := node.inside())]
        for membership in (inside.running.node.membership() for inside in insides):
            if membership.is_stable and membership.epoch > self._stable_epoch:
                self._stable_epoch = membership.epoch
                self._problems += stripes.when_stable(self._disks, insides, membership)

    def _may_lack_parts(self, node: str, path: str, generation: int) -> bool:
        """Return whether a node may lack a head's parts, because it has lost registers and the head is outdated.

        A node that recovers a register may take over a head that has meanwhile been replaced and garbage-collected.
        """
        rows = (row for other in self._nodes.values() if (inside := other.inside()) for row in inside.rows)
        newer = (row.path == path and row.register and row.register.generation > generation for row in rows)
        return node in self._lost_registers and any(newer)

    def client_latency_s(self) -> float:
        return self._draw.uniform(*LATENCY_S)

    async def start(self, existing: Sequence[ExistingObject] = ()) -> None:
        if self._bucket is not None:
            self._bucket.hold(existing)
        await asyncio.gather(*(node.start(is_new=True) for node in self._nodes.values()))
        await asyncio.sleep(0.1)  # until they are connected
        self._keep_watch()

    async def unrepaired(self) -> list[str]:
        """Wait for the nodes to repair all damage, and return messages about the rest (see `suite.Inspected`).

        From this call on, clients transfer bodies without pauses.
        """
        self.pace = None
        return await self._quiescence.repaired()

    async def stop(self) -> list[str]:
        if not self._is_audited:
            return await self._terminate_all()
        self._problems += await self._quiescence.reached()
        leaking = (name for name, transport in self.transports.items() if transport.open_responses)
        self._problems += (f"{name} leaks a connection to an origin" for name in leaking if self._is_cache)
        for name in self._draw.sample(self._names, min(AUDITED_MAX, len(self._names))):
            self._problems += await audit_queries(self._nodes[name], self._draw)
        insides = {name: inside for name, node in self._nodes.items() if (inside := node.inside())}
        self._problems += self._mistreated_foreign_objects(insides)
        if self._settings.trace.enabled:
            self.flush_traces()
            self._note_named_stripes()
            named = {name: self._named_stripes[name] for name in insides}
            self._problems += untraced(self._run_paths.traces, named, self._removed_files, self._lost_registers)
        views = {name: inside.running.liveness for name, inside in insides.items()}
        if self._audits_detector and len(views) == len(self._nodes):
            self._problems += await DetectorAudit(self, views).run()
        problems = await self._terminate_all()
        archived: dict[str, bytes] = {}
        if self._bucket is not None:
            held = self._bucket.objects().items()
            archived = {key.removeprefix(KEY_PREFIX): content for key, (_, content) in held}
            lines = [msgspec.json.encode(change) + b"\n" for change in self._bucket.changes()]
            self._run_paths.origin_changes.write_bytes(b"".join(lines))
        if self.origin is not None:
            self.sim_bucket.responses.write(self._run_paths.root)
        table, evicts = self._table, self._evicts or self._settings.archive.evict
        problems += audit(self._disks, self._databases, table.table, table.write_quorum, archived, evicts=evicts)
        problems += corrupt_rows(self._databases)
        if self.shape.tombstone_grace_s:
            problems += rows_left(self._databases, self._run_paths.traces)
        return problems

    def _mistreated_foreign_objects(self, insides: Mapping[str, Inside]) -> Iterator[str]:
        if self._bucket is None:
            return
        for key in self._bucket.fake_bucket.rewritten:
            yield f"the foreign object {key} was rewritten without its properties"
        for name, inside in insides.items():
            for row in inside.rows:
                head = row.register.head if row.register else None
                if head and (forged := foreign.believed(dict(head.attributes))):
                    yield f"{name} serves {row.path} with {', '.join(forged)} from a forged label"

    async def _terminate_all(self) -> list[str]:
        """Shut down all serving nodes gracefully, and return all problems that the run has recorded so far."""
        for node in self._nodes.values():
            if node.owner is not None and node.owner.is_paused:
                self.resume(node.name)
            if node.is_serving:
                await node.terminate()
        problems = [f"an uncaught exception: {error}" for error in self.loop.errors]
        return [*problems, *self._problems, *(line for node in self._nodes.values() for line in node.violations)]

    def close(self) -> None:
        """Release the resources of all nodes and disks. The event loop must have stopped."""
        self._release.close()
        for node in self._nodes.values():
            node.bury_for_good()
        for disk in self._disks.values():
            disk.close()

    def connection(self, node: str) -> "SimConnection":
        return SimConnection(self, node)

    async def start_node(self, node: str) -> None:
        """Start a stopped node, and wait until it serves or turns out to have been removed from the cluster.

        A removed node with an empty disk does not serve until it is added again, so its start continues in the
        background.

        Raises:
            HarnessError: The node does not start.
        """
        if self.shape.changes == "none":
            await self._nodes[node].start()
            return
        starting = asyncio.create_task(self._nodes[node].start())
        while not (await asyncio.wait([starting], timeout=OUT_AFTER_S))[0]:
            if any(each.inside() for each in self._nodes.values()) and node not in self.latest_membership().serving:
                starting.add_done_callback(_unless_killed_again)
                return
        starting.result()

    async def kill(self, node: str) -> int:
        self._ends_ms.append((node, self.now_ms()))
        self._nodes[node].kill(power_cut=False)
        return -signal.SIGKILL

    async def lose_disk(self, node: str) -> int:
        assert self._nodes[node].owner is None, f"{node} has its disk in use"
        self._lost_registers.add(node)
        return self._disks[node].empty()

    def make_new(self, node: str) -> None:
        """Empty all disks of a stopped node, so that it can take part in founding a new cluster."""
        self._removed_files[node].clear()
        self._named_stripes[node].clear()
        for disk in self.numbered_disks(node).values():
            disk.empty()
            disk.is_replaced = False

    def reshape(self, shape: ClusterShape) -> None:
        """Configure the same machines to found a new cluster of another shape. All must be stopped and empty."""
        self._found(shape)
        for node in self._nodes.values():
            node.table = cluster_table(shape)

    async def copy_disk(self, node: str) -> None:
        self._copied_ms[node] = self.now_ms()
        for disk in self.numbered_disks(node).values():
            disk.copy()

    async def restore_disk(self, node: str) -> int:
        """Roll a stopped node's disks back to their last `copy_disk`, and return how many files differed.

        A disk is rolled back only if its copy is old enough, because the server does not promise to detect a recent
        one.
        """
        assert self._nodes[node].owner is None, f"{node} has its disk in use"
        self._lost_registers.add(node)
        ends_ms = [end_ms for other, end_ms in self._ends_ms if other != node]
        old = detectable_rollbacks(self._run_paths.traces, node, self._copied_ms[node], self.now_ms(), ends_ms)
        disks = self.numbered_disks(node)
        return sum(disks[number].put_back() for number in sorted(old))

    async def corrupt_table_rows(self, node: str, seed: str, table: str) -> int:
        assert self._nodes[node].owner is None, f"{node} has its disk in use"
        self._lost_registers.add(node)
        if table == "log":
            return sum(corrupt_log(disk, seed) for disk in self.numbered_disks(node).values())
        return sum(corrupt_table(opening(), self._disks[node], seed, table) for opening in self._databases[node])

    def corrupt_paths(self, node: str, *paths: str) -> None:
        """Corrupt the rows of these paths on a node, which must have one SQLite database and may be running."""
        self._lost_registers.add(node)
        inside = self._nodes[node].inside()
        with nullcontext(inside.uncached_engine()) if inside else closing(self._databases[node][0]()) as engine:
            corrupt_database(cast(Sqlite, engine).connection, node, paths)

    async def make_part_unreadable(self, node: str) -> bool:
        return self._disks[node].make_unreadable()

    async def cut_power(self, node: str) -> int:
        self._ends_ms.append((node, self.now_ms()))
        return self._nodes[node].kill(power_cut=True)

    def disk(self, node: str) -> SimDisk | SimDisks:
        return self._disks[node]

    def frames(self, source: str, target: str) -> SimWire:
        return SimWire(self.network, source, target)

    def set_skew_ms(self, node: str, skew_ms: float) -> None:
        self._nodes[node].clock.skew_ms = int(skew_ms)

    async def stamped_skew_ms(self, node: str) -> float | None:
        return self._nodes[node].clock.last_skew_ms

    async def await_disk_failure(self, node: str) -> None:
        await self._nodes[node].await_disk_failure()

    async def terminate(self, node: str) -> int:
        self._ends_ms.append((node, self.now_ms()))
        return await self._nodes[node].terminate()

    def pause(self, node: str) -> None:
        self.loop.pause(self._owner(node))

    def resume(self, node: str) -> None:
        self.loop.resume(self._owner(node))

    def state(self, node: str) -> NodeState:
        owner = self._nodes[node].owner
        if owner is None:
            return "gone"
        return "paused" if owner.is_paused else "running"

    def wire(self, source: str, target: str) -> SimWire:
        return SimWire(self.network, source, target)

    async def probe_link(self, source: str, target: str, timeout_s: float) -> ProbeResult:
        """Send a probe from `source` to `target`, and return whether it was answered, broken or stalled."""
        began_s = self.loop.time()
        there = self.network.ways[source, target]
        try:
            async with asyncio.timeout(timeout_s):
                is_answered = await self._cross(source, target) and await self._cross(target, source, there)
        except TimeoutError:
            return ProbeResult("stalled", timeout_s * 1000)
        return ProbeResult("answered" if is_answered else "broken", (self.loop.time() - began_s) * 1000)

    async def _cross(self, source: str, target: str, dialled: Way | None = None) -> bool:
        """Carry a probe or its response in one direction, and return whether it arrives. A stall blocks the call.

        For a response, `dialled` is the link on which the connection was opened.
        """
        way = self.network.ways[source, target]
        await asyncio.sleep(self.network.latency_s(way))
        deaf = self._nodes[target]
        while way.is_stalled or deaf.is_dark or self.state(target) == "paused":  # noqa: ASYNC110 # many things end this
            await asyncio.sleep(TRY_AGAIN_S)
        if (dialled or way).is_cut or self.state(target) == "gone":
            return False
        way.passed_bytes += PROBE_BYTES
        return True

    async def is_link_reset(self, source: str, target: str, timeout_s: float) -> bool:
        if self.network.ways[source, target].is_cut:
            return True
        try:
            async with asyncio.timeout(timeout_s):
                await self.network.probe(source, target)
        except TimeoutError:
            return False
        return True

    def flush_traces(self) -> None:
        """Write the nodes' buffered trace events to their files."""
        for disk in self._disks.values():
            disk.flush_trace()

    def under_way(self) -> list[str]:
        """Return a description of each request that a node is working on, whether or not its client still waits."""
        return [request for node in self._nodes.values() for request in node.under_way()]

    def unexpected_deaths(self) -> list[str]:
        return [line for node in self._nodes.values() for line in node.failed]

    def versions(self) -> dict[str, str]:
        return {"backend": "sim"}

    def _owner(self, node: str) -> Owner:
        owner = self._nodes[node].owner
        assert owner is not None, f"{node} is gone"
        return owner


STORED: Final = (200, 201)


class SimConnection:
    """A client's connection to a simulated node, with latency in both directions.

    A request goes to the node's router without being serialised. Failures look as
    they do to a real client: NotSent is raised only if the request never reached the node.
    """

    def __init__(self, cluster: SimCluster, node: str) -> None:
        self._cluster = cluster
        self._node = node

    async def request(
        self, method: str, target: str, headers: Sequence[tuple[str, str]], body: bytes | None, deadline_s: float
    ) -> Response:
        """Send one HTTP request to the node, and return its response within `deadline_s` seconds.

        The body of a successful PUT is also checked for durability (see `SimCluster.acknowledged`).

        Raises:
            NotSent: The complete request certainly never reached the node.
            Lost: No response came, and the node may have executed the request.
        """
        cluster, name = self._cluster, self._node
        cluster.asked(_path_in(target))
        end_s = cluster.loop.time() + deadline_s
        node = cluster.sim_node(name)
        await cluster.loop.sleep(cluster.client_latency_s())
        if node.is_dark:
            await cluster.loop.sleep(max(0.0, end_s - cluster.loop.time()))
            raise NotSent(f"{name} does not answer: no connection within {deadline_s:g} s")
        if not node.is_serving:
            raise NotSent(f"{name} refuses connections")
        transfer = draw_transfer(cluster.pace)
        node.accept(request := SimRequest(method, target, headers, body, transfer))
        if transfer.cuts_short(body):
            raise NotSent(f"the client hung up before {name} had the whole body")
        late = cluster.loop.call_at(end_s, request.resolve, "late")
        response = await request.result
        late.cancel()
        is_as_sent = method == "PUT" and "x-amz-decoded-content-length" not in dict(headers)
        if is_as_sent and body is not None and isinstance(response, Response) and response.status in STORED:
            is_encrypted = any(field.startswith(b"x-amz-server-side-encryption") for field in response.headers)
            if target.startswith(BLOBS) and len(body) > INLINE_BODY_BYTES_MAX:  # Only an MD5 as ETag shows encryption.
                is_encrypted = hashlib.md5(body).hexdigest().encode() in response.headers.get(b"etag", b"")
            is_logged = b"x-amberio-seq" in response.headers or node.settings.of(LogSettings).decides(_path_in(target))
            if not is_logged and body not in cluster.passed_on:
                cluster.acknowledged(target, body, is_encrypted=is_encrypted)
        latency_s = cluster.client_latency_s()
        if response == "late" or cluster.loop.time() + latency_s > end_s:
            raise Lost(f"{name} did not answer within {deadline_s:g} s")
        if isinstance(response, str):
            raise Lost(f"the connection to {name} broke")
        await cluster.loop.sleep(latency_s)
        return response

    def close(self) -> None:
        return None


def _unless_killed_again(starting: asyncio.Task[None]) -> None:
    """Raise the error of a node's background start for the loop to report, unless another fault interrupted it."""
    with suppress(HitByAnotherFault, asyncio.CancelledError):
        starting.result()


def _path_in(target: str) -> str:
    """Return the object's path ("bucket/key") in the URL of an S3 or native request."""
    return unquote(target.partition("?")[0]).removeprefix(BLOBS).removeprefix("/")
