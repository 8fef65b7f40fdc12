"""Operators who change the membership of a cluster alongside its load and its faults.

They follow the scenario's `changes`, each request at a node chosen at random:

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
from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, Literal

import msgspec

from tracegen.core.cluster import Cluster
from tracegen.core.errors import HarnessError
from tracegen.core.workload import Workload
from tracegen.systems.amberio.node_config import OPERATOR_TOKEN, REQUEST_S
from tracegen.systems.amberio.scenario import ClusterShape
from tracegen.systems.amberio.scripting import send_once

AGAIN_S: Final = 0.1
TIMEOUT_S: Final = 60.0
REFUSALS: Final = 2
THINK_S_MAX: Final = 7.0
MEMBERSHIP: Final = "/_admin/v1/membership"

Topic = Literal["members", "pace"]
Request = Mapping[str, object]
"""The body of a request to the admin API."""


class Operators(Workload, ABC):
    """The operators of one run. After `stop`, `late` has what they still waited for when the load ended.

    `least_write_quorum` is the smallest that the cluster has had, or has been asked for.
    """

    timeout_s = TIMEOUT_S

    def __init__(self, shape: ClusterShape, seed: str) -> None:
        self.shape = shape
        self.rng = random.Random(f"{seed}/members")
        self.late: list[str] = []
        self.least_write_quorum = shape.min_write_replicas
        self.problems: list[str] = []
        self._steps_left = [step.strip() for step in shape.changes.split(";")]
        self._is_over = False
        self._script: asyncio.Task[None]

    @abstractmethod
    async def send(self, topic: Topic, request: Request) -> bool:
        """Ask some node once; True if it confirms."""

    @abstractmethod
    async def present(self) -> Collection[str]:
        """The nodes that are not removed."""

    @abstractmethod
    async def unfinalized(self) -> list[str]:
        """Why the slots are not where they should be; empty if they are."""

    async def unfinished(self) -> list[str]:
        """The work that must finish by the end of the run, and is still pending."""
        return await self.unfinalized()

    async def run_step(self, step: str) -> None:
        """Take one step of the script. Raises HarnessError if it is invalid."""
        match step.split():
            case ["random"]:
                await asyncio.gather(self._improvise(), self._improvise())
            case ["finalize"]:
                while await self.unfinalized() and not self._is_over:  # noqa: ASYNC110 # no single event to wait for
                    await asyncio.sleep(AGAIN_S)
            case ["sleep", seconds]:
                await asyncio.sleep(float(seconds))
            case ["auto", seconds]:
                await self._insist("pace", {"dead_after_s": float(seconds)})
            case ["limit", bytes_per_s]:
                await self._insist("pace", {"bytes_per_s": int(bytes_per_s)})
            case ["pause" | "resume" as which]:
                await self._insist("pace", {"is_paused": which == "pause"})
            case ["removed", node]:
                while node in await self.present() and not self._is_over:  # noqa: ASYNC110 # as above
                    await asyncio.sleep(AGAIN_S)
            case ["refuse", *change]:
                if any([await self.send("members", self._parsed(" ".join(change))) for _ in range(REFUSALS)]):
                    self.problems.append(f"`{' '.join(change)}` was confirmed")
            case _:
                await self._insist("members", self._parsed(step))

    def left_unchecked(self) -> Sequence[str]:
        return self.late

    async def set_up(self) -> None:
        """Start the script."""
        self._script = asyncio.create_task(self._follow())

    async def stop(self) -> list[str]:
        """Stop it, once all faults are healed, and add all nodes. Returns one line for each finding."""
        if any(step.startswith(("finalize", "removed", "plan")) for step in self._steps_left):
            self.late = [f"the load ended during `{self._steps_left[0]}`: {'; '.join(await self.unfinalized())}"]
        self._is_over, shape = True, self.shape
        everybody = [self._added(node) for node in shape.node_ids]
        in_the_end = {"nodes": everybody, "factor": shape.factor, "write_quorum": shape.min_write_replicas}
        try:
            async with asyncio.timeout(self.timeout_s):
                await self._script
                while not await self._ask("pace", {"is_paused": False, "dead_after_s": 0}):
                    pass
                while not await self._ask("members", in_the_end):
                    pass
                while await self.unfinished():  # noqa: ASYNC110 # no single event to wait for
                    await asyncio.sleep(5 * AGAIN_S)
        except TimeoutError:
            lines = await self.unfinished() or ["the membership cannot be changed"]
            return [f"after {self.timeout_s:g} s without load or faults, {'; '.join(lines[:6])}"]
        return self.problems

    async def _follow(self) -> None:
        while self._steps_left and not self._is_over:
            await self.run_step(self._steps_left[0])
            del self._steps_left[0]

    async def _improvise(self) -> None:
        while not self._is_over:
            one, other = self.rng.sample(self.shape.node_ids, 2)
            swap, factor = f"add {one}, remove {other}", f"factor {self.rng.randint(2, 4)}"
            steps = (f"add {one}", f"add {one} {other}", swap, swap, f"dead {one}", f"weight {one} 9", factor)
            if await self._ask("members", self._parsed(self.rng.choice(steps))):
                await asyncio.sleep(self.rng.uniform(0, THINK_S_MAX / 2))
                await self._ask("pace", {"bytes_per_s": self.rng.randint(10**6, 10**8)})  # an epoch within a move
                await asyncio.sleep(self.rng.uniform(0, THINK_S_MAX / 2))

    def _added(self, node: str) -> Request:
        """The address is never dialled: all configurations of a run have all nodes."""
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

    async def _insist(self, topic: Topic, request: Request) -> None:
        while not await self._ask(topic, request) and not self._is_over:
            pass

    async def _ask(self, topic: Topic, request: Request) -> bool:
        await asyncio.sleep(AGAIN_S)
        if isinstance(factor := request.get("factor"), int) and "write_quorum" not in request:
            self.least_write_quorum = min(self.least_write_quorum, factor // 2 + 1)
        return await self.send(topic, request)


class RemoteOperators(Operators):
    """Operators of real nodes, which use the admin API."""

    timeout_s = 3 * TIMEOUT_S

    def __init__(self, cluster: Cluster, shape: ClusterShape, seed: str) -> None:
        super().__init__(shape, seed)
        self._cluster = cluster
        self._latest: Mapping[str, Any] = {"epoch": 0, "is_stable": True, "members": []}

    async def send(self, topic: Topic, request: Request) -> bool:
        method, target = ("POST", MEMBERSHIP) if topic == "members" else ("PUT", f"{MEMBERSHIP}/pace")
        response = await self._request(self.rng.choice(self._cluster.nodes), method, target, request)
        if response is not None and response.get("epoch", 0) > self._latest["epoch"]:
            self._latest = {**self._latest, "epoch": response["epoch"], "is_stable": False}
        return response is not None

    async def present(self) -> Collection[str]:
        await self._refresh()
        members = (each["member"] for each in self._latest["members"])
        return set(self.shape.node_ids).difference(each["node"] for each in members if each["state"] == "removed")

    async def unfinalized(self) -> list[str]:
        await self._refresh()
        if self._latest["is_stable"]:
            return []
        progress = {each["member"]["node"]: each["progress"] for each in self._latest["members"] if each["progress"]}
        reasons = (f"{node}: {of[key]}" for node, of in progress.items() for key in ("trouble", "waits_for") if of[key])
        return [f"epoch {self._latest['epoch']} is not stable", *reasons]

    async def _refresh(self) -> None:
        """A node that is out, or cut off, may answer from an earlier epoch."""
        status = await self._request(self.rng.choice(self._cluster.nodes), "GET", MEMBERSHIP)
        if status is not None and status["epoch"] >= self._latest["epoch"]:
            self._latest = status

    async def _request(self, node: str, method: str, target: str, request: Request | None = None) -> Any:
        """The decoded response; None unless it is a success."""
        headers = {"authorization": f"Bearer {OPERATOR_TOKEN}"}
        body = None if request is None else msgspec.json.encode(request)
        response = await send_once(self._cluster, node, method, target, body, headers, REQUEST_S)
        return msgspec.json.decode(response.body) if response and response.status == 200 else None
