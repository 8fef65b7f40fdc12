"""The procedures of the operator's manual (docs/operate), on any deployment.

Scenarios, generated sequences and incidents all call these. A procedure uses the admin API wherever the manual does. It
checks only what holds in every cluster; what the cluster should contain is known to the caller.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from tracegen.amberio.cluster.client import admin
from tracegen.amberio.cluster.client.retrying import RETRY_FOR_S, retried
from tracegen.amberio.cluster.client.sender import ROOT_KEY, Sender, Unavailable, send_once
from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.cluster.node_config import Sections
from tracegen.amberio.cluster.probes import HEALTH
from tracegen.amberio.cluster.scripting import BrokenPromise, expect, until
from tracegen.amberio.model.patterns import Including, Satisfying, difference
from tracegen.amberio.model.steps import Document, Reply

POLL_S: Final = 0.1
START_S: Final = 60.0
HEALTH_S: Final = 2.0
PAUSES_S: Final = tuple(0.05 * 1.3**attempt for attempt in range(22))
"""The growing pauses between the attempts of `eventually`, which add up to about a minute."""


async def eventually(what: str, ask: Callable[[], Awaitable[Any]], pattern: object) -> Any:
    """Call `ask` until its result matches `pattern`, and return that result.

    The pattern is an expected value, and may contain matchers such as `Including` and `Satisfying`.

    Raises:
        BrokenPromise: No result matched within about a minute. The message begins with `what`.
    """
    for pause_s in PAUSES_S:
        if not (differs := difference(pattern, found := await ask(), {})):
            return found
        await asyncio.sleep(pause_s)
    raise BrokenPromise(f"{what}{differs}, even after {sum(PAUSES_S):.0f} s: {found!r:.1500}")


class Operator:
    """A scripted administrator, which performs the manual's procedures on a test cluster with the root key.

    The methods raise `BrokenPromise` if the cluster refuses a request, or does not reach the expected state in time.

    Args:
        deployment: The cluster's machines.
        rng: Chooses the node for each request.
        retry_for_s: The time for which a request is retried while nodes are unavailable.
        after_start_s: An additional pause after started nodes have become healthy.
    """

    members: Sequence[str] = ()
    """The names of the cluster's members if the caller keeps track of them, and otherwise empty."""

    def __init__(
        self,
        deployment: Deployment,
        rng: random.Random | None = None,
        *,
        retry_for_s: float = RETRY_FOR_S,
        after_start_s: float = 0,
    ) -> None:
        self.deployment = deployment
        self._cluster = deployment.cluster
        self._rng = rng or random.Random(0)
        self._retry_for_s = retry_for_s
        self._after_start_s = after_start_s
        self._membership: Document = {"epoch": 0, "is_stable": True, "members": []}

    # -- requests

    async def call(self, operation: str, /, at: str = "", **parameters: Any) -> Any:
        """Execute an operation of the admin API, such as "admin:GetNode", and return its decoded response.

        The request goes to the node `at`, or else to the node in the parameter `node`, or else to a random ready node.

        Raises:
            BrokenPromise: The operation failed, or the nodes were still unavailable after all retries.
        """
        reply = await self._execute(operation, at, parameters)
        if reply.error:
            raise BrokenPromise(f"{operation} with {parameters!r:.300} fails with {reply.error}: {reply.message}")
        return reply.document

    async def poll(self, operation: str, fields: Document, /, at: str = "", **parameters: Any) -> Any:
        """Repeat an admin operation until its response includes `fields`, and return that response.

        The values of `fields` may be patterns, such as `Satisfying`.

        Raises:
            BrokenPromise: The operation failed, or no response matched within about a minute.
        """
        return await eventually(operation, partial(self.call, operation, at, **parameters), Including(fields))

    async def _execute(self, operation: str, at: str, parameters: Document) -> Reply:
        async def attempt() -> Reply:
            named = at or parameters.get("node")
            if not (nodes := [named] if named else self.deployment.ready()):
                raise Unavailable(f"no node is ready for {operation}")
            sender = Sender(self._cluster, self._rng.choice(nodes), ROOT_KEY)
            return await admin.call(sender, operation.removeprefix("admin:"), dict(parameters))

        return await retried(attempt, self._retry_for_s)

    # -- nodes (deploy.md)

    async def stop(self, *nodes: str) -> None:
        """Stop these nodes concurrently with SIGTERM. Raise `BrokenPromise` unless each exits with code 0."""
        codes = await asyncio.gather(*map(self._cluster.terminate, nodes))
        expect(f"the exit codes of {nodes}", codes, [0] * len(nodes))

    async def cut_power(self, *nodes: str) -> None:
        """Cut the power of these nodes, by default of all that run."""
        await asyncio.gather(*map(self.deployment.cut_power, nodes or self.deployment.running()))

    async def launch(self, *nodes: str) -> None:
        """Start these nodes concurrently, and wait until they accept requests, but not until they are healthy."""
        try:
            await asyncio.wait_for(asyncio.gather(*map(self._cluster.start_node, nodes)), START_S)
        except TimeoutError:
            raise BrokenPromise(f"it takes more than {START_S:g} s to start {nodes}") from None

    async def start(self, *nodes: str) -> None:
        """Start these nodes concurrently, and wait until they are healthy.

        If `members` is set, wait for the health of all running members instead.
        """
        await self.launch(*nodes)
        await self.await_health(*([node for node in self.members if node in self.deployment.running()] or nodes))
        await asyncio.sleep(self._after_start_s)

    async def restart(self, *nodes: str) -> None:
        """Stop all these nodes, and then start them."""
        await self.stop(*nodes)
        await self.start(*nodes)

    async def restart_in_turn(self, *nodes: str) -> None:
        """Restart one node after the other, as `amberio cluster restart` does."""
        for node in nodes:
            before = (await self.call("admin:GetNode", node=node))["incarnation"]
            await self.call("admin:RestartNode", node=node, incarnation=before)
            await self.poll("admin:GetNode", {"incarnation": Satisfying(f"above {before}", before.__lt__)}, node=node)
            await self.await_health(*nodes)
            reloaded = await self.call("admin:ReloadNode", node=node)
            nothing: Document = {"refused": [], "restart_needed": [], "missing_keys": []}
            expect(f"the reload of {node} after its restart", reloaded, nothing)

    def configure(self, sections: Sections, *nodes: str) -> None:
        """Change settings in the files of these nodes, by default of all."""
        for node in nodes or self._cluster.nodes:
            self.deployment.configure(node, sections)

    async def reconfigure(self, sections: Sections, *nodes: str) -> None:
        """Restart these nodes together with changed settings; by default, all members."""
        await self.stop(*(restarted := nodes or self.members or self._cluster.nodes))
        self.configure(sections, *nodes)
        await self.start(*restarted)

    async def await_health(self, *nodes: str) -> None:
        """Wait until these nodes pass their health checks."""
        for node in nodes:
            await until(f"{node} is healthy", partial(self.is_healthy, node), POLL_S)

    async def is_healthy(self, node: str) -> bool:
        """Return whether a node answers its health check with status 200, so that a load balancer would use it."""
        response = await send_once(self._cluster, node, "GET", HEALTH, None, {}, HEALTH_S)
        return response is not None and response.status == 200

    # -- members and copies (nodes-and-disks.md)

    async def change_members(self, **change: Any) -> Any:
        """Begin a change of the cluster's nodes or replication, and return the server's plan without waiting for it.

        The keyword arguments are the fields of the admin operation ChangeMembership.
        """
        plan = await self.call("admin:ChangeMembership", **change)
        if plan["epoch"] > self._membership["epoch"] and not change.get("dry_run"):
            self._membership = {**self._membership, "epoch": plan["epoch"], "is_stable": False}
        return plan

    async def membership(self) -> Document:
        """Ask a node for the membership status, and return the status with the highest epoch seen so far.

        An earlier status is therefore returned if the node is behind, or does not respond.
        """
        with suppress(Unavailable):
            self._membership = max(
                await self.call("admin:GetMembership"), self._membership, key=lambda each: each["epoch"]
            )
        return self._membership

    async def unfinalized(self) -> list[str]:
        """Return the reasons why the latest membership change is unfinished, or an empty list if all data has moved."""
        if (status := await self.membership())["is_stable"]:
            return []
        progress = {each["member"]["node"]: each["progress"] for each in status["members"] if each["progress"]}
        reasons = (f"{node}: {of[key]}" for node, of in progress.items() for key in ("trouble", "waits_for") if of[key])
        return [f"epoch {status['epoch']} is not stable", *reasons]

    async def count_copies(self, node: str, *, repairs: bool = False) -> Any:
        """Have a node count the copies of all objects, as `amberio durability` does, and return its final report.

        If `repairs` is true, the node also repairs the objects that lack copies.
        """
        is_over = Satisfying("over", lambda count: count["ended_ms"] or count["trouble"] or not count["began_ms"])
        report = partial(self.call, "admin:GetDurability", node, node=node)
        await eventually("an earlier count", report, is_over)
        await self.call("admin:CountDurability", node, node=node, repairs=repairs)
        return await eventually("a count", report, is_over)

    async def count_until(self, fields: Document, *, repairs: bool = False) -> Any:
        """Repeat `count_copies` at the first running member until its report includes `fields`. Return that report."""
        node = next(node for node in self.members or self.deployment.ready() if node in self.deployment.running())
        return await eventually(
            "the count of copies", partial(self.count_copies, node, repairs=repairs), Including(fields)
        )

    async def heal(self) -> None:
        """Make each member fetch what it has missed, as `amberio cluster heal` does, and repair all missing copies."""
        for node in self.members or self.deployment.ready():
            await self.call("admin:HealNode", node=node)
            await self.poll("admin:GetNode", {"healing": Including({"is_running": False})}, node=node)
        await self.count_until({"examples": [], "short": 0, "trouble": ""}, repairs=True)

    # -- disks (nodes-and-disks.md)

    async def drain_disk(self, node: str, number: int) -> None:
        """Begin to move all data off a disk."""
        await self.call("admin:DrainDisk", node=node, disk=str(number))

    async def add_disk(self, node: str, path: str, weight: float) -> int:
        """Add the empty disk at `path` to a node, and return the number that the node gives the disk."""
        return int((await self.call("admin:AddDisk", node=node, path=path, weight=weight))["disk"])

    async def replace_disk(self, node: str, number: int, path: str) -> None:
        """Put an empty disk in the place of a failed one, and begin to rebuild it."""
        self.deployment.plug_in_empty_disk(node, path)
        await self.call("admin:ReplaceDisk", node=node, disk=str(number))

    async def await_rebalancing(self, node: str) -> Any:
        """Wait until a node's disks are healthy and have no data left to move or recover, and return their reports."""
        are_healthy = Satisfying("healthy", lambda disks: {each["status"] for each in disks} == {"healthy"})
        fields = {"rebalancing": None, "slots_behind": 0, "disks": are_healthy}
        return (await self.poll("admin:GetNode", fields, node=node))["disks"]

    # -- origins (origins.md)

    async def attach(self, bucket: str, url: str, **settings: Any) -> None:
        """Attach a bucket to the origin at `url`. `settings` are further fields of the admin operation AttachOrigin.

        In an exclusive mode, where the cluster is the origin's only writer, this begins a transfer in the background.
        """
        await self.call("admin:AttachOrigin", bucket=bucket, url=url, **settings)

    async def change_origin(self, bucket: str, **settings: Any) -> None:
        """Wait for a bucket's current transfer to end, and then change the settings of its origin.

        A new `url` begins to move the bucket's objects to that origin.
        """
        await self.await_transfer(bucket)
        await self.call("admin:ChangeOrigin", bucket=bucket, **settings)

    async def flush(self, bucket: str) -> dict[str, str]:
        """Wait for a bucket's current transfer to end, and then upload everything that its origin lacks.

        Returns:
            The error of each object that could not be uploaded, by path.
        """
        await self.await_transfer(bucket)
        return dict((await self.call("admin:FlushOrigin", bucket=bucket))["failed"])

    async def await_pin(self, bucket: str, prefix: str) -> Document | None:
        """Wait until the pin that covers a prefix is ready, or the cluster has given up making it ready.

        Returns the pin's status from the admin API, or None if no pin covers the prefix.
        """

        async def statuses() -> list[Document]:
            pins = (await self.call("admin:GetCacheStatus", bucket=bucket)).get("pins", ())
            return [pin for pin in pins if prefix.startswith(pin["prefix"])]

        is_settled = Satisfying("a pin that is not fetching", lambda pins: not any(pin["is_fetching"] for pin in pins))
        return next(iter(await eventually(f"the pin {bucket}/{prefix}", statuses, is_settled)), None)

    async def detach(self, bucket: str, objects: str = "fetch", *, waits: bool = True) -> None:
        """Detach a bucket from its origin and, if `waits` is true, wait until that is complete.

        `objects` is "fetch" to download the objects first, "leave" to leave them at the origin, or "abandon" to send no
        more requests to the origin and keep only what the cluster stores.
        """
        await self.call("admin:DetachOrigin", bucket=bucket, objects=objects)
        if waits:
            await self.await_detached(bucket)

    async def await_transfer(self, bucket: str) -> None:
        """Wait until no transfer between a bucket and its origin is in progress. The bucket must stay attached."""
        await self.poll("admin:GetCacheStatus", {"transfer": None}, bucket=bucket)

    async def await_detached(self, bucket: str) -> None:
        """Wait until a bucket has no origin of its own."""
        is_gone = Satisfying("without the bucket", lambda found: all(each["bucket"] != bucket for each in found or ()))
        await eventually("the origins", partial(self.call, "admin:ListOrigins"), is_gone)

    # -- the whole site (recovery.md, recovery.md)

    async def back_up(self) -> None:
        """Stop the cluster, copy all its disks, and start its members again."""
        await self.stop(*(running := self.deployment.running()))
        await self.deployment.back_up()
        await self.start(*(self.members or running))

    async def restore(self, *nodes: str) -> None:
        """Stop the cluster, take all disks back to their last copies, and launch these nodes."""
        await self.stop(*self.deployment.running())
        await self.deployment.restore()
        await self.launch(*nodes)

    async def recover_site(self, url: str) -> None:
        """Start a cluster that has lost all its disks, so that it recovers from the checkpoint at its origin.

        The initial members start with a higher site epoch, as after `amberio recover` has verified the checkpoint.
        `url` is the origin that has the checkpoint, or "" for the default origin.
        """
        deployment = self.deployment
        deployment.recoveries += 1
        self.configure(
            {"site": {"epoch": deployment.recoveries, "url": url, "recovered_ms": int(1000 * deployment.now_s())}}
        )
        first, *others = deployment.shape.founders
        if deployment.shape.spares and not others:  # Its file lists the spares, for which it would wait.
            expect(f"the refusal of --init on {first}", deployment.declare_new(first), "")
        await self.launch(first, *others)
