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

from tracegen.systems.amberio.client import admin
from tracegen.systems.amberio.client.retrying import RETRY_FOR_S, retried
from tracegen.systems.amberio.client.sender import ROOT_KEY, Sender, Unavailable, send_once
from tracegen.systems.amberio.deployment.interface import Deployment
from tracegen.systems.amberio.model.patterns import Including, Satisfying, difference
from tracegen.systems.amberio.model.steps import Document, Reply
from tracegen.systems.amberio.node_config import Sections
from tracegen.systems.amberio.probes import HEALTH
from tracegen.systems.amberio.scripting import BrokenPromise, expect, until

POLL_S: Final = 0.1
START_S: Final = 60.0
HEALTH_S: Final = 2.0
PAUSES_S: Final = tuple(0.05 * 1.3**attempt for attempt in range(22))
"""About a minute in all."""


async def eventually(what: str, ask: Callable[[], Awaitable[Any]], pattern: object) -> Any:
    """The first result that matches a pattern. Raises BrokenPromise if none does in time."""
    for pause_s in PAUSES_S:
        if not (differs := difference(pattern, found := await ask(), {})):
            return found
        await asyncio.sleep(pause_s)
    raise BrokenPromise(f"{what}{differs}, even after {sum(PAUSES_S):.0f} s: {found!r:.1500}")


class Operator:
    """Operates one deployment with the root key. All methods raise BrokenPromise if the cluster does not comply.

    `rng` chooses the nodes that get requests. A request is repeated for `retry_for_s` while they are unavailable. After
    starting nodes, the operator pauses for `after_start_s`.
    """

    members: Sequence[str] = ()
    """The members of the cluster, if the caller keeps track of them."""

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
        """Execute an operation such as `admin:GetNode` at this node or any, and return its decoded response."""
        reply = await self._execute(operation, at, parameters)
        if reply.error:
            raise BrokenPromise(f"{operation} with {parameters!r:.300} fails with {reply.error}: {reply.message}")
        return reply.document

    async def poll(self, operation: str, fields: Document, /, at: str = "", **parameters: Any) -> Any:
        """Repeat a `call` until its response has these fields, which may be patterns."""
        return await eventually(operation, partial(self.call, operation, at, **parameters), Including(fields))

    async def _execute(self, operation: str, at: str, parameters: Document) -> Reply:
        async def attempt() -> Reply:
            named = at or parameters.get("node")
            if not (nodes := [named] if named else self.deployment.ready()):
                raise Unavailable(f"no node is ready for {operation}")
            sender = Sender(self._cluster, self._rng.choice(nodes), ROOT_KEY)
            return await admin.call(sender, operation.removeprefix("admin:"), dict(parameters))

        return await retried(attempt, self._retry_for_s)

    # -- nodes (restarts.md)

    async def stop(self, *nodes: str) -> None:
        """Stop these nodes together, as SIGTERM does."""
        codes = await asyncio.gather(*map(self._cluster.terminate, nodes))
        expect(f"the exit codes of {nodes}", codes, [0] * len(nodes))

    async def cut_power(self, *nodes: str) -> None:
        """Cut the power of these nodes, by default of all that run."""
        await asyncio.gather(*map(self.deployment.cut_power, nodes or self.deployment.running()))

    async def launch(self, *nodes: str) -> None:
        """Start these nodes together, and wait only until they accept requests."""
        try:
            await asyncio.wait_for(asyncio.gather(*map(self._cluster.start_node, nodes)), START_S)
        except TimeoutError:
            raise BrokenPromise(f"it takes more than {START_S:g} s to start {nodes}") from None

    async def start(self, *nodes: str) -> None:
        """Start these nodes together, and wait until they are healthy, or all running `members` if those are known."""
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
        """Return whether a load balancer would use a node."""
        response = await send_once(self._cluster, node, "GET", HEALTH, None, {}, HEALTH_S)
        return response is not None and response.status == 200

    # -- members and copies (membership.md)

    async def change_members(self, **change: Any) -> Any:
        """Begin a change of nodes or of replication, with the fields of ChangeMembership. Return its plan."""
        plan = await self.call("admin:ChangeMembership", **change)
        if plan["epoch"] > self._membership["epoch"] and not change.get("dry_run"):
            self._membership = {**self._membership, "epoch": plan["epoch"], "is_stable": False}
        return plan

    async def membership(self) -> Document:
        """Ask a node for the membership, and return the newest status so far: a node may be behind, or not respond."""
        with suppress(Unavailable):
            self._membership = max(
                await self.call("admin:GetMembership"), self._membership, key=lambda each: each["epoch"]
            )
        return self._membership

    async def unfinalized(self) -> list[str]:
        """Return why the slots are not where they should be; nothing if they are."""
        if (status := await self.membership())["is_stable"]:
            return []
        progress = {each["member"]["node"]: each["progress"] for each in status["members"] if each["progress"]}
        reasons = (f"{node}: {of[key]}" for node, of in progress.items() for key in ("trouble", "waits_for") if of[key])
        return [f"epoch {status['epoch']} is not stable", *reasons]

    async def count_copies(self, node: str, *, repairs: bool = False) -> Any:
        """Have a node verify all copies, as `amberio durability` does, and return its report."""
        is_over = Satisfying("over", lambda count: count["ended_ms"] or count["trouble"] or not count["began_ms"])
        report = partial(self.call, "admin:GetDurability", node, node=node)
        await eventually("an earlier count", report, is_over)
        await self.call("admin:CountDurability", node, node=node, repairs=repairs)
        return await eventually("a count", report, is_over)

    async def count_until(self, fields: Document, *, repairs: bool = False) -> Any:
        """Have the first running member count all copies, until its report has these fields."""
        node = next(node for node in self.members or self.deployment.ready() if node in self.deployment.running())
        return await eventually(
            "the count of copies", partial(self.count_copies, node, repairs=repairs), Including(fields)
        )

    async def heal(self) -> None:
        """Do what `amberio cluster heal` does, until nothing lacks a copy."""
        for node in self.members or self.deployment.ready():
            await self.call("admin:HealNode", node=node)
            await self.poll("admin:GetNode", {"healing": Including({"is_running": False})}, node=node)
        await self.count_until({"examples": [], "short": 0, "trouble": ""}, repairs=True)

    # -- disks (disks.md)

    async def drain_disk(self, node: str, number: int) -> None:
        """Begin to move all data off a disk."""
        await self.call("admin:DrainDisk", node=node, disk=str(number))

    async def add_disk(self, node: str, path: str, weight: float) -> int:
        """Add the empty disk at this path, and return its number."""
        return int((await self.call("admin:AddDisk", node=node, path=path, weight=weight))["disk"])

    async def replace_disk(self, node: str, number: int, path: str) -> None:
        """Put an empty disk in the place of a failed one, and begin to rebuild it."""
        self.deployment.plug_in_empty_disk(node, path)
        await self.call("admin:ReplaceDisk", node=node, disk=str(number))

    async def await_rebalancing(self, node: str) -> Any:
        """Return the reports of a node's disks, once all are healthy and nothing is left to move or to recover."""
        are_healthy = Satisfying("healthy", lambda disks: {each["status"] for each in disks} == {"healthy"})
        fields = {"rebalancing": None, "slots_behind": 0, "disks": are_healthy}
        return (await self.poll("admin:GetNode", fields, node=node))["disks"]

    # -- origins (origins.md)

    async def attach(self, bucket: str, url: str, **settings: Any) -> None:
        """Attach a bucket to an origin. In an exclusive mode, this begins a transfer."""
        await self.call("admin:AttachOrigin", bucket=bucket, url=url, **settings)

    async def change_origin(self, bucket: str, **settings: Any) -> None:
        """Change the settings of a bucket's origin, once its last transfer is over. A new `url` begins a move."""
        await self.await_transfer(bucket)
        await self.call("admin:ChangeOrigin", bucket=bucket, **settings)

    async def flush(self, bucket: str) -> dict[str, str]:
        """Ship all that a bucket's origin lacks, once its last transfer is over. Return the errors by path."""
        await self.await_transfer(bucket)
        return dict((await self.call("admin:FlushOrigin", bucket=bucket))["failed"])

    async def detach(self, bucket: str, objects: str = "fetch", *, waits: bool = True) -> None:
        """Detach a bucket from its origin. `objects` is fetch, leave or abandon."""
        await self.call("admin:DetachOrigin", bucket=bucket, objects=objects)
        if waits:
            await self.await_detached(bucket)

    async def await_transfer(self, bucket: str) -> None:
        """Wait until a bucket that stays attached has no transfer."""
        await self.poll("admin:GetCacheStatus", {"transfer": None}, bucket=bucket)

    async def await_detached(self, bucket: str) -> None:
        """Wait until a bucket has no origin of its own."""
        is_gone = Satisfying("without the bucket", lambda found: all(each["bucket"] != bucket for each in found or ()))
        await eventually("the origins", partial(self.call, "admin:ListOrigins"), is_gone)

    # -- the whole site (backup.md, recovery.md)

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
        """Launch the founders of a lost site, as `amberio recover` does once it has verified the checkpoint.

        `url` is the origin that has the checkpoint, or "" for the default origin.
        """
        deployment = self.deployment
        deployment.recoveries += 1
        self.configure(
            {"site": {"epoch": deployment.recoveries, "url": url, "recovered_ms": int(1000 * deployment.now_s())}}
        )
        await self.launch(*deployment.shape.founders)
