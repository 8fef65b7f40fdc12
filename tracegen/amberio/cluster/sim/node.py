"""A simulated node, which runs the server's real code in this process, on a disk that survives its restarts."""

import asyncio
import contextvars
import math
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, Final, NoReturn, TypeVar

import msgspec
import structlog

from impl.access.credentials import KeyRing
from impl.api.admin.examination import Finding
from impl.api.http.frontend import Frontend
from impl.api.http.router import Router
from impl.api.monitoring.metrics import HttpMetrics
from impl.base.background import BackgroundTask, Job
from impl.base.errors import AmberioError, PeerError
from impl.cluster.registry.agreement import AgreedCluster
from impl.cluster.registry.embedded import Cluster as ClusterTable
from impl.components.logtier.component import LogTierComponent, OpenLogTier
from impl.config.schema import Address
from impl.config.settings import Settings
from impl.node.environment import NodeEnvironment
from impl.node.startup.bootstrap import Uninitialised
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.bucket.tree import DirectoryTree
from impl.origin.remote.client.transport import Transport, TransportError
from impl.origin.remote.environment import OriginEnvironment
from impl.server.components import COMPONENTS
from impl.server.configuration import NodeConfig, SharedConfig
from impl.server.process import Reloads, StopSignals
from impl.server.server import Environment, Server, start_server
from impl.services.jobs.delivery import DeliveryClient
from impl.storage.uses import Part
from impl.tracing.tracer import ON_LINE
from tracegen.amberio.cluster.scripting import BrokenPromise
from tracegen.amberio.cluster.sim import issuer
from tracegen.amberio.cluster.sim.disks import SimDisks
from tracegen.amberio.cluster.sim.environment import Dialler, SimClock, SimLock, SimRandom, SimSpace
from tracegen.amberio.cluster.sim.http import SimRequest
from tracegen.amberio.cluster.sim.inside import Inside, digests_in, part_in
from tracegen.amberio.cluster.sim.network import SimNetwork
from tracegen.amberio.cluster.sim.settings import KEYS
from tracegen.amberio.cluster.sim.vfs import SimDisk
from tracegen.amberio.cluster.sim.workers import SimWorkers
from tracegen.backends.sim.loop import OWNER, Owner, SimLoop
from tracegen.core.errors import HarnessError, HitByAnotherFault

MOMENT_S: Final = 1e-6
HALF_DONE_WRITES_MAX: Final = 8
"""The exclusive upper bound on the number of writes that still complete when a kill interrupts work on a disk."""
ACCEPT_S: Final = 0.3
"""The time after a node deletes a part during which it is checked for a newly accepted head that needs the part."""
ENDLESS: Final = ("BackgroundTask._repeat", "Channel.keep", "Peers._watch")
"""The tasks that run as long as their node does."""

Result = TypeVar("Result")


async def _examine(*_: object) -> list[Finding]:
    return [Finding("node", "skipped", "a simulated node has no machine")]


class _Incarnation:
    """The state of one run of a node's process, which a kill discards. It also serves as the server's `Listeners`.

    The future `ended` completes when the incarnation ends, so that the harness does not wait for a dead node.
    """

    def __init__(self, name: str, loop: SimLoop, network: SimNetwork) -> None:
        self._name = name
        self._network = network
        self.owner = loop.new_owner(name)
        self.context = contextvars.copy_context()
        self.context.run(OWNER.set, self.owner)
        self.ended: asyncio.Future[None] = loop.create_future()
        self.server: Server | None = None
        self.router: Router
        self.is_draining = False
        self.is_terminating = False
        self.errors_until_s = 0.0
        self.marks: Mapping[str, int] = {}
        self.serving: dict[SimRequest, asyncio.Task[None]] = {}

    @asynccontextmanager
    async def bootstrapping(self, node: Uninitialised) -> AsyncIterator[None]:
        self._network.listen(self._name, node.rpc, contextvars.copy_context())
        try:
            yield
        finally:
            self._network.unlisten(self._name)

    async def open(self, server: Server) -> None:
        self._network.listen(self._name, server.runtime.rpc, self.context)

    def in_flight(self) -> int:
        return len(self.serving)

    def close_after_responses(self) -> None:
        """Do nothing, because simulated clients keep no connections open."""

    async def drain(self, drain_s: float, is_urgent: Callable[[], bool]) -> int:
        self.is_draining = True
        self._network.unlisten(self._name)
        if self.serving:
            await asyncio.wait(self.serving.values(), timeout=drain_s)
        return len(self.serving)

    async def close(self) -> None:
        """Do nothing, because `bootstrapping` and `drain` have stopped listening."""


class _StopSignals(StopSignals):
    """Calls `on_restart` when the admin API asks for a restart."""

    def __init__(self, on_restart: Callable[[], object]) -> None:
        super().__init__()
        self._on_restart = on_restart

    def restart(self) -> None:
        if not self.restarts:
            self._on_restart()
        super().restart()


class SimNode:
    """A node of a simulated cluster, which can be started and killed. Its `disk` and `clock` survive restarts.

    Attributes:
        failed: A message for each time that the node stopped by itself without an injected fault.
        violations: A message for each invariant that the node has broken, as an ordered set.
        is_dark: Whether the node's power is cut, so that connections to it get no response.
    """

    def __init__(
        self,
        name: str,
        settings: Settings,
        table: ClusterTable,
        loop: SimLoop,
        network: SimNetwork,
        disk: SimDisk | SimDisks,
        draw: random.Random,
        origin_limits: OriginLimits | None = None,
    ) -> None:
        self.name = name
        self.disk = disk
        self.clock = SimClock(loop)
        self.failed: list[str] = []
        self.violations: dict[str, None] = {}
        self.is_dark = False
        self.access_keys = KEYS
        self.client_ip = ""
        self.delivery_client: DeliveryClient = _NoTargets()
        self.open_transport: Callable[[], Awaitable[Transport]] = _no_origins
        self.log_tier: OpenLogTier = _not_simulated
        """The function that opens the node's log tier, if its settings have one."""
        self.directory: Callable[[str, bool], DirectoryTree] | None = None
        """The function that opens a directory origin, given the node's name and whether the origin was used before."""
        self.reread: Callable[[], Settings] = lambda: self.settings
        self.is_guarded = False
        """Whether writes through the native API first look up their bucket, as on a real node.

        If they do, faults make many writes fail before they take any step of the protocol.
        """
        self.later_bodies = settings.bodies
        """The settings section `bodies` that the node uses from its second start on."""
        self.on_removed: Callable[[str], None] = lambda file: None
        self.on_line: Callable[[bytes], None] | None = None
        """Called with each line that the node adds to a trace, in the task that adds it."""
        self.relay: Callable[[Address, bytes], Awaitable[bytes]] = _not_simulated
        self.settings = settings
        """The settings that stand in for the node's configuration file, which it reads when it starts or reloads."""
        self.table = table
        self._lock = SimLock(loop)
        self._loop = loop
        self._network = network
        self._origin_limits = origin_limits or OriginLimits()
        self._draw = draw
        self._random = SimRandom(draw)
        self._now: _Incarnation | None = None
        self._removed_s = -math.inf
        self._spaces = {each.path: SimSpace(disk.at(each.path)) for each in settings.node(name).disks}
        for directory in self._spaces:
            disk.at(directory).on_remove = self._removed
        # dead incarnations are kept as they are: collecting one would run its code
        self._buried: list[_Incarnation] = []

    @property
    def owner(self) -> Owner | None:
        return self._now.owner if self._now is not None else None

    @property
    def is_serving(self) -> bool:
        """Whether the node accepts requests: it has finished starting, and is not shutting down."""
        now = self._now
        return now is not None and now.server is not None and not now.is_draining

    @property
    def has_restarted(self) -> bool:
        """Whether the node has been stopped or killed at least once."""
        return bool(self._buried)

    # -- start and stop

    def start(self, is_new: bool = False) -> Coroutine[Any, Any, None]:
        """Begin a new incarnation of a stopped node, and return a coroutine that starts its server.

        The coroutine completes when the node serves, and raises HarnessError if the node does not start.

        Args:
            is_new: Whether the node's disk is known to be new. If not, a node with an empty disk serves requests only
                after it has recovered from the other nodes.
        """
        assert self._now is None, f"{self.name} is already running, and a simulated disk has no lock"
        self.is_dark = False
        if self.has_restarted:
            self.settings = msgspec.structs.replace(self.settings, bodies=self.later_bodies)
        self._now = _Incarnation(self.name, self._loop, self._network)
        self._now.context.run(ON_LINE.set, self.on_line)
        return self._until_serving(self._now, is_new)

    async def _until_serving(self, now: _Incarnation, is_new: bool) -> None:
        try:
            server = await self._unless_ended(now, self._start(now, is_new))
        except AmberioError as error:
            self._end(now)
            kind = HitByAnotherFault if self._is_under_fault(now) else HarnessError  # that fault starts it when it ends
            raise kind(f"{self.name} does not start: {error}") from error
        if server is None:
            raise HitByAnotherFault(f"{self.name} was killed during startup")
        now.server = server
        now.marks = Inside(server).marks_on_disk
        self.check_marks()
        now.router = self._router(server)
        self._loop.create_task(self._watch(now, server), context=now.context.copy())

    def kill(self, *, power_cut: bool) -> int:
        """Kill the node at this instant, if it is running.

        If `power_cut` is true, each unsynced write is also lost, torn or kept at random.

        Returns:
            The number of writes that were unsynced at the power cut, or 0 without a power cut.
        """
        now = self._now
        if now is None:
            return 0
        # a kill during a thread's work leaves all, some or none of its writes done, and no result
        for work in list(now.owner.working):
            fate = self._draw.random()
            if fate < 0.3:
                self.disk.break_off_after(self._draw.randrange(HALF_DONE_WRITES_MAX))
            if fate < 0.6:
                now.context.run(work)
        unsynced = self.disk.cut_power() if power_cut else 0
        self.is_dark = power_cut
        self._network.bury(self.name, is_silent=power_cut)
        self._end(now)
        return unsynced

    async def terminate(self) -> int:
        """Drain and stop the running node, as SIGTERM would, and return its exit code, which is always 0.

        A node that is still starting is stopped at once. If the node is already draining, wait until it has stopped.
        """
        now = self._now
        assert now is not None, f"{self.name} does not run"
        if now.is_terminating:
            await asyncio.wait((now.ended,))
        elif now.server is not None:
            now.is_terminating = True
            try:
                await self._unless_ended(now, self._stop(now, now.server))
            finally:
                now.is_terminating = False  # so that a later call stops the node if this one is cancelled
        if self._now is now:
            self._network.bury(self.name, is_silent=False)
            self._end(now)
        return 0

    async def await_disk_failure(self) -> None:
        """If a disk has failed, wait until the node has stopped, or stop it if it continues with its other disks."""
        if (now := self._now) is not None and now.owner.last_result_s > self._loop.time():
            now.errors_until_s = now.owner.last_result_s + MOMENT_S  # it may not know yet
            await asyncio.wait((now.ended,), timeout=now.errors_until_s - self._loop.time())
        if now is not None and now is self._now and now.server is None and isinstance(self.disk, SimDisks):
            self.kill(power_cut=False)  # it may be starting without that disk
        if now is None or now is not self._now or now.server is None:
            return
        if now.server.runtime.failed.is_set():
            await now.ended
        elif "failed" in now.server.runtime.node.disks().values() and not now.is_draining:
            await self.terminate()

    def bury_for_good(self) -> None:
        """At the end of a run, kill the node and release all its incarnations' resources without running their code."""
        if self._now is not None:
            self.kill(power_cut=False)
        for incarnation in self._buried:
            incarnation.owner.forget()
            if incarnation.server is not None:
                incarnation.server.abandon()
        self._buried.clear()

    def command(self, prepare: Callable[[Settings, ClusterTable, str, NodeEnvironment], None]) -> str:
        """Run the preparation that `start --init` or `start --restored` performs on the node's disks.

        Returns:
            The error message if `prepare` refuses, or "" if it succeeds.
        """
        try:
            prepare(self.settings, self.table, self.name, self._environment(is_new=False))
        except AmberioError as error:
            return str(error)
        return ""

    async def _start(self, now: _Incarnation, is_new: bool) -> Server:
        settings = self.settings
        config = NodeConfig(
            settings,
            settings.node(self.name),
            AgreedCluster(self.table, is_new),
            SharedConfig(b"", {"initial_cluster": {"nodes": []}}),
        )
        environment = Environment(
            node=self._environment(is_new),
            origins=OriginEnvironment(
                open_tree=self._open_tree,
                open_transport=lambda: self.open_transport(),
                limits=self._origin_limits,
            ),
            components=[
                LogTierComponent(self.log_tier) if isinstance(each, LogTierComponent) else each for each in COMPONENTS
            ],
            listeners=now,
            access_keys=KeyRing(self.access_keys),
            workers=SimWorkers(),
            issuer_client=issuer.fetch,
            delivery_client=self.delivery_client,
            relay=self.relay,
            audit_directory=None,
            spool_directory=None,
            reloads=Reloads(settings, self.reread, structlog.get_logger("amberio")),
            stop=_StopSignals(lambda: self._loop.create_task(self._restart(now), context=contextvars.Context())),
            examine=_examine,
            host=Job(),
        )
        server = await start_server(config, environment)
        self._check_first_use(server)
        return server

    async def _restart(self, now: _Incarnation) -> None:
        if self._now is now:
            await self.terminate()
        if self._now is None:
            with suppress(HitByAnotherFault):
                await self.start()

    def _environment(self, is_new: bool) -> NodeEnvironment:
        return NodeEnvironment(
            clock=self.clock,
            random=self._random,
            disk=self.disk,
            network=Dialler(self._network, self.name),
            disk_at=self.disk.at,
            space_at=self._spaces.__getitem__,
            lock=lambda _: self._lock,
            is_new=is_new,
        )

    def _open_tree(self, root: Path, was_there: bool) -> DirectoryTree:
        assert self.directory is not None, f"{self.name} asks for a directory that the scenario does not have"
        return self.directory(self.name, was_there)

    def _check_first_use(self, server: Server) -> None:
        default, came_later = (
            server.origins.resolver.default,
            self.disk.is_replaced or self.settings.node(self.name).is_added,
        )
        if default is not None and came_later and not default.monitor.was_there:
            self.violations[f"{self.name} came later, and would mistake an unmounted directory for a new origin"] = None

    async def _stop(self, now: _Incarnation, server: Server) -> None:
        """Shut the server down as on SIGTERM, and check that nothing of it is left."""
        await server.shut_down()
        if self._lock.released_s != self._loop.time():
            self.violations[f"{self.name} has not kept its directories locked until it had closed them"] = None
        for task in now.owner.unfinished():
            if _function_of(task).endswith((*ENDLESS, ".close")) and not task.cancelling():
                self.violations[f"{self.name} has closed its disks, but is still running in {_function_of(task)}"] = (
                    None
                )

    async def _watch(self, now: _Incarnation, server: Server) -> None:
        """Stop the node once its disk has failed, as the server does."""
        await server.runtime.failed.wait()
        is_meant = self._is_under_fault(now)
        try:
            await self._stop(now, server)
        except Exception as error:
            # like the real server, it ends with a stack trace and sends nothing more
            log = f"{error!r}"
        else:
            log = "and drained"
        if not is_meant:
            self.failed.append(f"{self.name} stopped itself as its disk failed ({log})")
        self._loop.call_soon(self._after_failure, now, context=contextvars.Context())

    def _is_under_fault(self, now: _Incarnation) -> bool:
        """Return whether an injected fault explains a disk error now. Errors may arrive after the fault is healed."""
        return self.disk.is_failing or self._loop.time() < now.errors_until_s

    def _after_failure(self, now: _Incarnation) -> None:
        if self._now is now:
            self._network.bury(self.name, is_silent=False)
            self._end(now)

    def _end(self, now: _Incarnation) -> None:
        self._loop.kill(now.owner)
        self.disk.let_go()
        if now.server is not None:
            now.server.abandon()
        self._buried.append(now)
        self._now = None
        for request in now.serving:
            request.resolve("cut")
        if not now.ended.done():
            now.ended.set_result(None)

    async def _unless_ended(self, now: _Incarnation, work: Coroutine[Any, Any, Result]) -> Result | None:
        """Run a coroutine in an incarnation's context, and wait for its result; None if the incarnation ends first."""
        task = self._loop.create_task(work, context=now.context.copy())
        await asyncio.wait((task, now.ended), return_when=asyncio.FIRST_COMPLETED)
        return task.result() if task.done() else None

    # -- for clients

    @property
    def server(self) -> Server:
        """The server of the node's current incarnation. The node must have finished starting."""
        assert self._now is not None and self._now.server is not None
        return self._now.server

    def accept(self, request: SimRequest) -> None:
        """Start to serve a request, in a context of its own."""
        now = self._now
        assert now is not None and now.server is not None

        async def serve() -> None:
            now.router.frontend.tick()
            request.source_ip = self.client_ip
            await request.serve(now.router)
            del now.serving[request]

        now.serving[request] = self._loop.create_task(serve(), context=now.context.copy())

    async def run(self, work: Coroutine[Any, Any, Result]) -> Result | None:
        """Run a coroutine as a task of the running node, and return its result, or None if the node stops first."""
        assert self._now is not None, f"{self.name} does not run"
        return await self._unless_ended(self._now, work)

    async def complete(self, work: Coroutine[Any, Any, Result]) -> Result:
        """Run a coroutine as a task of the running node, and return its result, which must not be None.

        Use this method instead of `run` when no fault is expected.

        Raises:
            BrokenPromise: The node stopped before the coroutine finished.
        """
        if (result := await self.run(work)) is None:
            raise BrokenPromise(f"{self.name} has stopped unexpectedly")
        return result

    def expect_inside(self) -> Inside:
        """Return a view of the node's private state, and raise BrokenPromise if the node is not serving."""
        if (inside := self.inside()) is None:
            raise BrokenPromise(f"{self.name} has stopped unexpectedly")
        return inside

    def under_way(self) -> list[str]:
        """Return a description of each request that the node is working on, whether or not its client still waits."""
        now = self._now
        return [] if now is None else [f"{self.name}: {request}" for request in now.serving]

    def inside(self) -> Inside | None:
        """Return a view of the node's private state, or None if the node is not serving."""
        now = self._now
        return None if now is None or now.server is None or now.is_draining else Inside(now.server)

    @property
    def background(self) -> Sequence[BackgroundTask]:
        """The background tasks of the node's server, started or not. There are none while the node is down."""
        return self._now.server.jobs.all_tasks() if self._now and self._now.server else ()

    def parts(self) -> dict[Part, bytes]:
        """Return the contents of the replicated parts on the node's disks, keyed by (slot, digest)."""
        return {part: content for name, content in self.disk.files("/parts/") if (part := part_in(name))}

    def unfinished(self) -> list[str]:
        """Return a description of each running task of the node, except for the tasks that are meant to run forever."""
        tasks = self.owner.unfinished() if self.owner is not None else []
        named = ((_function_of(task), task.get_name()) for task in tasks)
        return [
            f"{function} (task {number})" for function, number in named if function not in (*ENDLESS, "SimNode._watch")
        ]

    @property
    def reserves_short(self) -> bool:
        """Whether any disk's space reserved for deletes is currently below the largest size that it has had."""
        return any(space.is_short for space in self._spaces.values())

    def check_marks(self) -> None:
        """Record a violation if a disk watermark that the node knows has fallen since the previous call."""
        inside = self.inside()
        if inside is None or self._now is None:
            return
        before, self._now.marks = self._now.marks, inside.marks
        for disk, mark in before.items():
            is_drained = disk not in self._now.marks and disk.startswith(f"{self.name}/")
            if self._now.marks.get(disk, 0) < mark and not is_drained:
                self.violations[f"{self.name} has lowered its known watermark of disk {disk}"] = None

    def check_parts(self, paths: Iterable[str], is_excused: Callable[[str, str, int], bool]) -> None:
        """Record a violation if the node lacks a part that its cached head of one of these paths needs.

        The check runs only within `ACCEPT_S` after the node has deleted a file, and skips objects that were shipped.

        Args:
            is_excused: A function of the node's name, a path and a generation that returns whether that head may lack
                parts.
        """
        if self.settings.storage.engine == "memory":  # its parts are not on the disk
            return
        if self._loop.time() >= self._removed_s + ACCEPT_S or (inside := self.inside()) is None:
            return
        for path in paths:
            register = inside.cached(path)
            if register is None or register.archived or register.head is None:
                continue
            for digest in sorted(digests_in(register.head)):
                if not self.disk.has_part(digest) and not is_excused(self.name, path, register.generation):
                    gone = f"{self.name} has accepted a head of {path}, and its part {digest[:12]} was gone"
                    self.violations[gone] = None

    def _removed(self, file: str) -> None:
        """Handle the node's deletion of a file, and record a violation if it was a part that a head still needs.

        The eviction of a body that is at the origin is allowed.
        """
        if "/slots/" in file and any(self.disk.files(file[file.rindex("/slots/") :])):
            return  # it has moved to another disk, or has a copy there
        self._removed_s = self._loop.time()
        self.on_removed(file)
        inside, part = self.inside(), part_in(file)
        if inside is None or part is None:
            return
        for use in inside.uses(part[0]).get(part, ()):
            if not use.is_archived or not (self.settings.archive.evict or use.has_own_origin):
                self.violations[f"{self.name} has deleted the part {part[1][:12]}, which {use.path} needs"] = None

    def _router(self, server: Server) -> Router:
        frontend = Frontend(
            observer=HttpMetrics(),
            clock=self.clock,
            limits=self.settings.limits.http,
            documents=server.services.documents,
            before_bytes=server.runtime.flush,
            request_id_prefix=f"{self.name}-{server.runtime.node.incarnation}-",
        )
        routes = server.routes if self.is_guarded else (*server.services.native.routes(), *server.routes)
        return Router(routes, frontend, render_error=server.services.s3.render_http_error)


async def _no_origins() -> Transport:
    raise TransportError("this simulation has no origins", was_sent=False)


async def _not_simulated(*arguments: object, **named: object) -> NoReturn:
    raise PeerError("the scenario does not simulate this connection")


class _NoTargets:
    """The `DeliveryClient` of a scenario without notifications or replication."""

    notify = request = _not_simulated


def _function_of(task: "asyncio.Task[Any]") -> str:
    return getattr(task.get_coro(), "__qualname__", "")
