"""What the script of an incident gets: a deployment with its client and operator, and the bodies that must exist."""

import asyncio
import hashlib
import random
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from impl.base.model import INLINE_BODY_BYTES_MAX
from impl.origin.bucket.interface import OriginObject
from tracegen.core.cluster import ExistingObject
from tracegen.core.errors import HarnessError
from tracegen.systems.amberio.client.retrying import Client
from tracegen.systems.amberio.deployment.simulated import SimDeployment
from tracegen.systems.amberio.operators.audited_script import AuditedScript
from tracegen.systems.amberio.operators.operator import Operator
from tracegen.systems.amberio.origin.records import is_reserved
from tracegen.systems.amberio.scenario import KEY_PREFIX, NO_ORIGIN, ClusterShape, OriginShape
from tracegen.systems.amberio.scripting import POLL_S, BrokenPromise, expect, until

LARGE: Final = INLINE_BODY_BYTES_MAX + 1
"""The size of a body of one part."""
A_WHILE_S: Final = 8.0
"""Several passes of every background task: long enough for what must not happen."""
FAST_POLL_S: Final = 0.002
RETRY_FOR_S: Final = 20.0
LINKED_S: Final = 1.0
"""By then, a node that has started has links to all others, and not only to a quorum."""


class IncidentSite:
    """Its methods raise BrokenPromise. `bodies` has what each path must hold by now; None if it is deleted."""

    def __init__(self, deployment: SimDeployment, name: str, seed: int) -> None:
        self.bodies: dict[str, bytes | None] = {}
        self.rng = random.Random(f"{name}/{seed}")
        self.deployment = deployment
        self.cluster = deployment.cluster
        self.origin = self.cluster.sim_bucket
        self.directory = deployment.tiers.directory
        self.client = Client(self.cluster, deployment.ready, self.rng, retry_for_s=RETRY_FOR_S)
        self.operator = Operator(deployment, random.Random(seed), after_start_s=LINKED_S)
        self.membership = AuditedScript(deployment, seed)

    async def put(self, *paths: str, size_bytes: int = LARGE, at: str = "") -> None:
        """Write new bytes to each path, and leave all replicas the time to take them."""
        for path in paths:
            self.bodies[path] = body = self.rng.randbytes(size_bytes)
            await self.client.must(201, "PUT", path, body, at=at)
        await asyncio.sleep(POLL_S)

    async def delete(self, path: str, at: str = "") -> None:
        """A path whose row is lost may count as never written."""
        self.bodies[path] = None
        await self.client.must((200, 404), "DELETE", path, at=at)

    async def read(self, *paths: str) -> None:
        """Each path must hold what it should."""
        for path in paths:
            if (body := self.bodies[path]) is None:
                await self.client.must((404, 410), "GET", path)
            else:
                expect(f"the body of {path}", (await self.client.must(200, "GET", path)).body, body)

    async def must_not_start(self, node: str, reason: str) -> None:
        """The node must refuse to start, with this message."""
        try:
            await self.cluster.start_node(node)
        except HarnessError as error:
            expect(f"whether `{error}` says `{reason}`", reason in str(error), True)
        else:
            raise BrokenPromise(f"{node} starts, and should say `{reason}`")

    def archived(self) -> dict[str, tuple[OriginObject, bytes]]:
        """The objects in the origin, by path."""
        held = (self.directory or self.origin).objects().items()
        return {key.removeprefix(KEY_PREFIX): each for key, each in held if not is_reserved(key)}

    async def until_shipped(self) -> None:
        """The origin must eventually hold every object, and no other."""
        there = {path: body for path, body in self.bodies.items() if body is not None}
        await until("all is archived", lambda: {path: body for path, (_, body) in self.archived().items()} == there)

    def holders(self, path: str) -> list[str]:
        """A node for each copy or shard of a LARGE body."""
        return self.deployment.holders(self.digest(path))

    def lose_body(self, path: str, *nodes: str) -> None:
        """These nodes, or all, lose their copies or shards of a LARGE body."""
        self.deployment.lose_part(self.digest(path), *nodes)

    def digest(self, path: str) -> str:
        """What the files of a LARGE body have in their names."""
        return hashlib.sha256(self.bodies[path] or b"").hexdigest()


class Incident(NamedTuple):
    """A script, whose docstring is the promise, and the cluster that it begins with. `existing` is in the origin."""

    script: Callable[[IncidentSite], Awaitable[None]]
    shape: ClusterShape
    origin: OriginShape = NO_ORIGIN
    existing: tuple[ExistingObject, ...] = ()
    seeds: range = range(1, 3)
    begins_in_outage: bool = False
