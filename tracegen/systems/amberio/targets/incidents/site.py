"""A simulated cluster driven by one script, which acts as its client, operator and nemesis."""

import asyncio
import hashlib
import random
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Final, NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from impl.base.model import INLINE_BODY_BYTES_MAX
from impl.node.membership.ledger import Durability
from impl.node.runtime import NodeRuntime
from impl.node.startup.opening import accept_copies
from impl.origin.bucket.interface import OriginObject
from tracegen.core.cluster import ExistingObject, Response
from tracegen.core.errors import HarnessError
from tracegen.systems.amberio.origin.records import is_reserved
from tracegen.systems.amberio.scenario import KEY_PREFIX, NO_ORIGIN, ClusterShape, OriginShape
from tracegen.systems.amberio.scripting import POLL_S, TIMEOUT_S, BrokenPromise, expect, send_once, until
from tracegen.systems.amberio.sim.cluster import SimCluster
from tracegen.systems.amberio.sim.inside import Inside
from tracegen.systems.amberio.sim.origin import DirectoryOrigin, SimBucket
from tracegen.systems.amberio.workload.native import BLOBS

LARGE: Final = INLINE_BODY_BYTES_MAX + 1
"""The size of a body of one part."""
A_WHILE_S: Final = 8.0
"""Several passes of every background task: long enough for what must not happen."""
FAST_POLL_S: Final = 0.002
NO_RESPONSE: Final = Response(0, {}, b"")
"""Stands for a connection that was refused, or broke."""

Result = TypeVar("Result")


class IncidentSite:
    """Its methods raise BrokenPromise. `bodies` has what each path must hold by now; None if it is deleted."""

    def __init__(self, cluster: SimCluster, directory: DirectoryOrigin | None, seed: str) -> None:
        self.cluster = cluster
        self.directory = directory
        self.bodies: dict[str, bytes | None] = {}
        self.rng = random.Random(seed)

    # -- as a client

    async def ask(self, method: str, target: str, body: bytes = b"", *, at: str = "", **headers: str) -> Response:
        """Ask this node, or any that is ready. A target that is only a path is that blob of the native API."""
        await until("a node is ready", lambda: at or self.ready())
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        node, target = at or self.rng.choice(self.ready()), target if target.startswith("/") else f"{BLOBS}/{target}"
        return await send_once(self.cluster, node, method, target, body, named, TIMEOUT_S) or NO_RESPONSE

    async def must(
        self, status: int | tuple[int, ...], method: str, target: str, body: bytes = b"", /, **headers: str
    ) -> Response:
        """Like `ask`. The response must have such a status, if need be after some that say to try again."""
        wanted = status if isinstance(status, tuple) else (status,)
        for _ in range(int(A_WHILE_S / POLL_S)):
            response = await self.ask(method, target, body, **headers)
            if response.status in wanted:
                return response
            if response.status not in (503, NO_RESPONSE.status):
                break
            await asyncio.sleep(POLL_S)
        raise BrokenPromise(
            f"{method} {target:.100} is answered with {response.status} {response.body[:300]!r}, and not {status}"
        )

    async def create(self, bucket: str, **settings: str) -> None:
        """Create a bucket, and put each of these documents at the subresource of its name."""
        await self.must(200, "PUT", f"/{bucket}")
        for name, document in settings.items():
            await self.must((200, 204), "PUT", f"/{bucket}?{name}", document.encode())

    async def put(self, *paths: str, size_bytes: int = LARGE, at: str = "") -> None:
        """Write new bytes to each path, and leave all replicas the time to take them."""
        for path in paths:
            self.bodies[path] = body = self.rng.randbytes(size_bytes)
            await self.must(201, "PUT", path, body, at=at)
        await asyncio.sleep(POLL_S)

    async def delete(self, path: str, at: str = "") -> None:
        """A path whose row is lost may count as never written."""
        self.bodies[path] = None
        await self.must((200, 404), "DELETE", path, at=at)

    async def read(self, *paths: str) -> None:
        """Each path must hold what it should."""
        for path in paths:
            if (body := self.bodies[path]) is None:
                await self.must((404, 410), "GET", path)
            else:
                expect(f"the body of {path}", (await self.must(200, "GET", path)).body, body)

    async def json(self, target: str, at: str = "") -> Any:
        """The decoded response to a GET."""
        return msgspec.json.decode((await self.must(200, "GET", target, at=at)).body)

    async def listed(self, target: str = BLOBS) -> list[str]:
        """All paths that have an object, or those of another native list, two at a time."""
        pages = [await self.json(f"{target}?limit=2")]
        while cursor := pages[-1]["next_cursor"]:
            pages.append(await self.json(f"{target}?limit=2&cursor={cursor}"))
        return [item["path"] for page in pages for item in page["items"]]

    # -- as an operator

    def ready(self) -> list[str]:
        """The nodes that pass their health check."""
        insides = ((node, self.cluster.sim_node(node).inside()) for node in self.cluster.nodes)
        return [node for node, inside in insides if inside and inside.running.node.not_ready() is None]

    async def stop(self, *nodes: str) -> None:
        """Stop these nodes cleanly."""
        await asyncio.gather(*map(self.cluster.terminate, nodes))

    async def start(self, *nodes: str, wait_s: float = 1.0) -> None:
        """Start these nodes, and wait until they are ready, and then for their links."""
        await asyncio.gather(*map(self.cluster.start_node, nodes))
        await until(
            f"the health check passes on {', '.join(nodes)}", lambda: set(nodes) <= set(self.ready()), FAST_POLL_S
        )
        await asyncio.sleep(wait_s)

    async def reconfigure(self, node: str, section: str, **settings: object) -> None:
        """Restart a node with other settings in one section."""
        await self.stop(node)
        one = self.cluster.sim_node(node)
        one.settings = replace(one.settings, **{section: replace(getattr(one.settings, section), **settings)})
        await self.start(node)

    async def restore_all(self) -> None:
        """Start all nodes from the copies of their disks, with --restored."""
        await self.stop(*self.cluster.nodes)
        for node in self.cluster.nodes:
            self.cluster.numbered_disks(node)[1].put_back()
            expect(f"the refusal of --restored on {node}", self.cluster.sim_node(node).command(accept_copies), "")
        await asyncio.gather(*map(self.cluster.start_node, self.cluster.nodes))

    async def must_not_start(self, node: str, reason: str) -> None:
        """The node must refuse to start, with this message."""
        try:
            await self.cluster.start_node(node)
        except HarnessError as error:
            expect(f"whether `{error}` says `{reason}`", reason in str(error), True)
        else:
            raise BrokenPromise(f"{node} starts, and should say `{reason}`")

    async def change(self, script: str) -> None:
        """Follow steps of `tracegen/systems/amberio/operators.py`."""
        for step in script.split(";"):
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    await self.cluster.operators.run_step(step.strip())
            except TimeoutError:
                raise BrokenPromise(
                    f"`{step.strip()}` does not end: {await self.cluster.operators.unfinalized()}"
                ) from None

    async def must_wait(self, reason: str) -> None:
        """A change of membership must stay unfinished, and its status must eventually contain this text."""
        await asyncio.sleep(A_WHILE_S)
        for _ in range(int(TIMEOUT_S / POLL_S)):
            lines = await self.cluster.operators.unfinalized()
            if not lines or any(reason in line for line in lines):
                break
            await asyncio.sleep(POLL_S)
        expect(f"whether the change waits for `{reason}`, by {lines}", any(reason in line for line in lines), True)

    async def durability(self, node: str, *, repairs: bool = False) -> Durability:
        """A whole pass of a node's ledger."""

        async def begin() -> Durability:
            return self.running(node).moves.count_copies(repairs=repairs)

        totals = await self.at(node, begin())
        await until("the ledger has counted", lambda: totals.ended_ms or totals.trouble)
        return totals

    def metric(self, name: str, *nodes: str) -> float:
        """The sum of a metric on these nodes, or on all that are ready."""
        collectors = map(self.running, nodes or self.ready())
        samples = (sample for each in collectors for family in each.collect() for sample in family.samples)
        return sum(sample.value for sample in samples if sample.name == f"amberio_{name}")

    # -- behind the nodes' backs

    @property
    def origin(self) -> SimBucket:
        assert self.cluster.origin is not None, "this incident has no origin"
        return self.cluster.origin

    def archived(self) -> dict[str, tuple[OriginObject, bytes]]:
        """The objects in the origin, by path."""
        held = (self.directory or self.origin).objects().items()
        return {key.removeprefix(KEY_PREFIX): each for key, each in held if not is_reserved(key)}

    async def until_shipped(self) -> None:
        """The origin must eventually hold every object, and no other."""
        there = {path: body for path, body in self.bodies.items() if body is not None}
        await until("all is archived", lambda: {path: body for path, (_, body) in self.archived().items()} == there)

    def running(self, node: str) -> NodeRuntime:
        """The parts of a node that runs."""
        return self.cluster.sim_node(node).expect_inside().running

    def inside(self, node: str) -> Inside:
        """Return a view into a node that runs."""
        return self.cluster.sim_node(node).expect_inside()

    async def at(self, node: str, work: Coroutine[Any, Any, Result]) -> Result:
        """Run code in a node's context."""
        return await self.cluster.sim_node(node).complete(work)

    async def lose_cluster(self) -> None:
        """All nodes are gone, and new machines replace them."""
        for node in self.cluster.nodes:
            await self.cluster.kill(node)
            for disk in self.cluster.numbered_disks(node).values():
                disk.empty()
                disk.is_replaced = False

    async def fail_disk(self, node: str, path: str) -> None:
        """The disk that holds this path fails, on a node that has several. Writes make the node notice."""
        running = self.running(node)
        self.cluster.numbered_disks(node)[self.inside(node).disk_of(running.node.locate(path)[0])].is_failing = True
        await self.put(*(f"noticed-{number}" for number in range(12)), size_bytes=1, at=self.ready()[-1])
        await until(f"{node} has given the disk up", lambda: "failed" in running.node.disks().values())

    async def repair_disks(self, node: str) -> None:
        """Stop a node, and repair all its disks."""
        await self.stop(node)
        for disk in self.cluster.numbered_disks(node).values():
            disk.is_failing = False

    @contextmanager
    def cut_off(self, node: str) -> Iterator[None]:
        """Within this context, no other node reaches this one, or hears from it."""
        wires = [self.cluster.wire(*link) for link in self.cluster.network.ways if node in link]
        for wire in wires:
            wire.cut()
        yield
        for wire in wires:
            wire.open()

    def rows(self, node: str) -> dict[str, int]:
        """The generation in each row of a node; 0 if the row is corrupt."""
        return {row.path: row.register.generation if row.register else 0 for row in self.inside(node).rows}

    def holders(self, path: str) -> list[str]:
        """A node for each copy or shard of a LARGE body."""
        return [node for node in self.cluster.nodes for _ in self._files(node, path)]

    def lose_body(self, path: str, *nodes: str) -> None:
        """These nodes, or all, lose their copies or shards of a LARGE body."""
        for node in nodes or self.cluster.nodes:
            for disk, name in self._files(node, path):
                self.cluster.numbered_disks(node)[disk].drop(name)

    def digest(self, path: str) -> str:
        """What the files of a LARGE body have in their names."""
        return hashlib.sha256(self.bodies[path] or b"").hexdigest()

    def _files(self, node: str, path: str) -> list[tuple[int, str]]:
        digest, disks = self.digest(path), self.cluster.numbered_disks(node)
        return [(number, name) for number, disk in disks.items() for name, _ in disk.files(digest)]


class Incident(NamedTuple):
    """A script, whose docstring is the promise, and the cluster that it begins with. `existing` is in the origin."""

    script: Callable[[IncidentSite], Awaitable[None]]
    shape: ClusterShape
    origin: OriginShape = NO_ORIGIN
    existing: tuple[ExistingObject, ...] = ()
    seeds: range = range(1, 3)
    begins_in_outage: bool = False
