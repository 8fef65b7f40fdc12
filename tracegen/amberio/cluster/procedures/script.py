"""Scripts that change the membership of a cluster, such as the `changes` of a scenario.

Steps are separated by semicolons. Each request goes to a random node, and is repeated until one confirms it:

    add n4 n5, remove n1    one change; also `replace n1 n4`, `dead n2`, `weight n1 3`, `factor 5`
    factor 3 3              with a write quorum
    refuse factor 1         a change that no node may confirm
    auto 0.5                nodes that are down for this many seconds are declared dead
    limit 20000             bytes a second for each receiver
    pause, resume           each a step of its own
    finalize                wait until all slots have moved
    removed n2              wait until it is
    sleep 1.5
    random                  two operators at once, with any changes, until the load ends

In the end all nodes are added, so that the usual checks apply. The cluster must then finalize its epoch.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Any, Final

from tracegen.amberio.cluster.client import admin
from tracegen.amberio.cluster.deployment.interface import Deployment
from tracegen.amberio.cluster.procedures.operator import Operator
from tracegen.amberio.cluster.scripting import TIMEOUT_S, BrokenPromise
from tracegen.core.errors import HarnessError
from tracegen.core.workload import Workload

AGAIN_S: Final = 0.1
REFUSALS: Final = 2
THINK_S_MAX: Final = 7.0

Request = Mapping[str, Any]
"""The body of a request to the admin API."""
Send = Callable[[Request], Awaitable[object]]


class MembershipScript(Workload):
    """A workload that changes the cluster's membership during a run, following `deployment.shape.changes`.

    The module's docstring lists the steps. After `stop`, `late` has a message if the load ended too early for the
    script.
    """

    timeout_s = 180.0

    def __init__(self, deployment: Deployment, seed: int) -> None:
        self.shape = shape = deployment.shape
        self.rng = random.Random(f"{seed}/members")
        self.operator = Operator(deployment, self.rng, retry_for_s=0)
        admin.endpoints()  # the import would otherwise stall the clients
        self.late: list[str] = []
        self.problems: list[str] = []
        self._steps_left = [step.strip() for step in shape.changes.split(";")]
        self._is_over = False
        self._script: asyncio.Task[None]

    async def change(self, request: Request) -> Any:
        """Send a membership change to one random node, without retries, and return the server's plan.

        Raises:
            BrokenPromise: The node did not confirm the change.
        """
        return await self.operator.change_members(**request)

    async def present(self) -> Collection[str]:
        """Return the names of all nodes of the deployment, except those that the membership lists as removed."""
        members = (each["member"] for each in (await self.operator.membership())["members"])
        return set(self.shape.node_ids).difference(each["node"] for each in members if each["state"] == "removed")

    async def unfinalized(self) -> list[str]:
        """Return the reasons why the latest membership change is unfinished, or an empty list if all data has moved."""
        return await self.operator.unfinalized()

    async def follow(self, script: str) -> None:
        """Execute a script of steps that are separated by semicolons, such as "add n4; finalize".

        Raises:
            BrokenPromise: A step did not end within `TIMEOUT_S`.
        """
        for step in map(str.strip, script.split(";")):
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    await self.run_step(step)
            except TimeoutError:
                raise BrokenPromise(f"`{step}` does not end: {await self.unfinalized()}") from None

    async def unfinished(self) -> list[str]:
        """Return descriptions of the membership work that is still pending, and must finish before the run ends."""
        return await self.unfinalized()

    async def run_step(self, step: str) -> None:
        """Execute one step, such as "add n4" or "finalize". Raise `HarnessError` if the step is unknown."""
        match step.split():
            case ["random"]:
                await asyncio.gather(self._improvise(), self._improvise())
            case ["finalize"]:
                while await self.unfinalized() and not self._is_over:  # noqa: ASYNC110 # no single event to wait for
                    await asyncio.sleep(AGAIN_S)
            case ["sleep", seconds]:
                await asyncio.sleep(float(seconds))
            case ["auto", seconds]:
                await self._insist(self._set_pace, {"dead_after_s": float(seconds)})
            case ["limit", bytes_per_s]:
                await self._insist(self._set_pace, {"bytes_per_s": int(bytes_per_s)})
            case ["pause" | "resume" as which]:
                await self._insist(self._set_pace, {"is_paused": which == "pause"})
            case ["removed", node]:
                while node in await self.present() and not self._is_over:  # noqa: ASYNC110 # as above
                    await asyncio.sleep(AGAIN_S)
            case ["refuse", *change]:
                if any([await _is_confirmed(self.change, self._parsed(" ".join(change))) for _ in range(REFUSALS)]):
                    self.problems.append(f"`{' '.join(change)}` was confirmed")
            case _:
                await self._insist(self.change, self._parsed(step))

    def left_unchecked(self) -> Sequence[str]:
        return self.late

    async def set_up(self) -> None:
        """Start to execute the scenario's membership changes in a background task."""
        self._script = asyncio.create_task(self._follow_changes())

    async def stop(self) -> list[str]:
        """End the script, make all nodes members with the original replication, and wait until the data has moved.

        Call this after all faults are healed.

        Returns:
            A message for each problem that the script found, or one message if the cluster did not finish in time.
        """
        if any(step.startswith(("finalize", "removed", "plan")) for step in self._steps_left):
            self.late = [f"the load ended during `{self._steps_left[0]}`: {'; '.join(await self.unfinalized())}"]
        self._is_over, shape = True, self.shape
        everybody = [self._added(node) for node in shape.node_ids]
        in_the_end = {"nodes": everybody, "factor": shape.factor, "write_quorum": shape.min_write_replicas}
        try:
            async with asyncio.timeout(self.timeout_s):
                await self._script
                while not await self._ask(self._set_pace, {"is_paused": False, "dead_after_s": 0}):
                    pass
                while not await self._ask(self.change, in_the_end):
                    pass
                while await self.unfinished():  # noqa: ASYNC110 # no single event to wait for
                    await asyncio.sleep(5 * AGAIN_S)
        except TimeoutError:
            lines = await self.unfinished() or ["the membership cannot be changed"]
            return [f"after {self.timeout_s:g} s without load or faults, {'; '.join(lines[:6])}"]
        return self.problems

    async def _follow_changes(self) -> None:
        while self._steps_left and not self._is_over:
            await self.run_step(self._steps_left[0])
            del self._steps_left[0]

    async def _improvise(self) -> None:
        while not self._is_over:
            one, other = self.rng.sample(self.shape.node_ids, 2)
            swap, factor = f"add {one}, remove {other}", f"factor {self.rng.randint(2, 4)}"
            steps = (f"add {one}", f"add {one} {other}", swap, swap, f"dead {one}", f"weight {one} 9", factor)
            if await self._ask(self.change, self._parsed(self.rng.choice(steps))):
                await asyncio.sleep(self.rng.uniform(0, THINK_S_MAX / 2))
                await self._ask(
                    self._set_pace, {"bytes_per_s": self.rng.randint(10**6, 10**8)}
                )  # an epoch within a move
                await asyncio.sleep(self.rng.uniform(0, THINK_S_MAX / 2))

    def _added(self, node: str) -> Request:
        """Return the entry of a membership change that adds a node.

        Its address is a placeholder that is never used, because every configuration of a run lists all nodes.
        """
        return {"node": node, "state": "active", "address": f"{node}:1", "rack": self.shape.rack_of(node), "weight": 1}

    def _parsed(self, step: str) -> Request:
        nodes: list[Request] = []
        replication: Request = {}
        for clause in step.split(","):
            match clause.split():
                case ["add", *names]:
                    nodes += map(self._added, names)
                case ["remove", *names]:
                    nodes += ({"node": name, "state": "leaving"} for name in names)
                case ["replace", old, new]:
                    nodes += ({"node": old, "state": "leaving"}, {**self._added(new), "replaces": old})
                case ["dead", name]:
                    nodes.append({"node": name, "state": "dead"})
                case ["weight", name, weight]:
                    nodes.append({"node": name, "weight": float(weight)})
                case ["factor", factor]:
                    replication = {"factor": int(factor)}
                case ["factor", factor, quorum]:
                    replication = {"factor": int(factor), "write_quorum": int(quorum)}
                case _:
                    raise HarnessError(f"cluster.changes: {clause.strip()!r} is not a step; see {__name__}")
        return {"nodes": nodes, **replication}

    async def _set_pace(self, request: Request) -> None:
        await self.operator.call("admin:PutMovePace", **request)

    async def _insist(self, send: Send, request: Request) -> None:
        while not await self._ask(send, request) and not self._is_over:
            pass

    async def _ask(self, send: Send, request: Request) -> bool:
        await asyncio.sleep(AGAIN_S)
        return await _is_confirmed(send, request)


async def _is_confirmed(send: Send, request: Request) -> bool:
    try:
        await send(request)
    except BrokenPromise:
        return False
    return True
