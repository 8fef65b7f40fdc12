"""The definition of an incident, and the interface through which its script controls a simulated cluster."""

import asyncio
import hashlib
import random
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from impl.base.model import INLINE_BODY_BYTES_MAX
from impl.origin.remote.bucket.interface import OriginObject
from tracegen.amberio.cluster.client.retrying import Client
from tracegen.amberio.cluster.deployment.simulated import SimDeployment
from tracegen.amberio.cluster.origin.records import is_reserved
from tracegen.amberio.cluster.procedures.audited_script import AuditedScript
from tracegen.amberio.cluster.procedures.operator import Operator
from tracegen.amberio.cluster.scripting import POLL_S, BrokenPromise, expect, until
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, NO_ORIGIN, ClusterShape, OriginShape
from tracegen.core.cluster import ExistingObject
from tracegen.core.errors import HarnessError

LARGE: Final = INLINE_BODY_BYTES_MAX + 1
"""The smallest size, in bytes, of a body that is stored as a part instead of inline."""
A_WHILE_S: Final = 8.0
"""The time to wait before concluding that something does not happen: several passes of every background task."""
FAST_POLL_S: Final = 0.002
RETRY_FOR_S: Final = 20.0
LINKED_S: Final = 1.0
"""The time that a started node is given to connect to all other nodes, and not only to a quorum."""


class IncidentSite:
    """The simulated cluster, origin, client and operator with which the script of an incident works.

    The methods raise BrokenPromise if the cluster does not behave as expected.

    Attributes:
        bodies: The body that each path must currently hold, or None if the object is deleted. `put` and `delete`
            maintain it, and a script that writes in other ways must update it. It is checked when the script ends.
    """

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
        """Write a new random body to each path, note it in `bodies`, and pause so that all replicas can store it.

        Args:
            at: The node that gets the requests, or "" for any ready node.
        """
        for path in paths:
            self.bodies[path] = body = self.rng.randbytes(size_bytes)
            await self.client.must(201, "PUT", path, body, at=at)
        await asyncio.sleep(POLL_S)

    async def delete(self, path: str, at: str = "") -> None:
        """Delete an object through the node `at`, or any ready node, and note the deletion in `bodies`.

        A 404 is accepted, because a path whose row is lost may count as never written.
        """
        self.bodies[path] = None
        await self.client.must((200, 404), "DELETE", path, at=at)

    async def read(self, *paths: str) -> None:
        """Read each path, and raise BrokenPromise unless the response matches `bodies`."""
        for path in paths:
            if (body := self.bodies[path]) is None:
                await self.client.must((404, 410), "GET", path)
            else:
                expect(f"the body of {path}", (await self.client.must(200, "GET", path)).body, body)

    async def must_not_start(self, node: str, reason: str) -> None:
        """Try to start a node, and raise BrokenPromise unless it fails with a message that contains `reason`."""
        try:
            await self.cluster.start_node(node)
        except HarnessError as error:
            expect(f"whether `{error}` says `{reason}`", reason in str(error), True)
        else:
            raise BrokenPromise(f"{node} starts, and should say `{reason}`")

    def archived(self) -> dict[str, tuple[OriginObject, bytes]]:
        """Return the metadata and the body of each object at the origin, by path, without Amberio's reserved keys."""
        held = (self.directory or self.origin).objects().items()
        return {key.removeprefix(KEY_PREFIX): each for key, each in held if not is_reserved(key)}

    async def until_shipped(self) -> None:
        """Wait until the origin holds exactly the live objects of `bodies`. Raises BrokenPromise on a timeout."""
        there = {path: body for path, body in self.bodies.items() if body is not None}
        await until("all is archived", lambda: {path: body for path, (_, body) in self.archived().items()} == there)

    def holders(self, path: str) -> list[str]:
        """Return the id of the node that has each copy or shard of a path's body, which must have only one part."""
        return self.deployment.holders(self.digest(path))

    def lose_body(self, path: str, *nodes: str) -> None:
        """Delete the copies or shards of a path's single-part body from the given nodes, or by default from all."""
        self.deployment.lose_part(self.digest(path), *nodes)

    def digest(self, path: str) -> str:
        """Return the hex SHA-256 of a path's expected body, which is in the file names of a single-part body."""
        return hashlib.sha256(self.bodies[path] or b"").hexdigest()


class Incident(NamedTuple):
    """A scripted test, with the cluster and the origin on which it begins.

    Attributes:
        script: The test. Its docstring states the promise that it checks, and is shown to users as one line.
        existing: The objects that the origin holds before the cluster starts.
        seeds: The seeds with which the incident runs by default.
        begins_in_outage: Whether the origin is unreachable when the cluster starts.
    """

    script: Callable[[IncidentSite], Awaitable[None]]
    shape: ClusterShape
    origin: OriginShape = NO_ORIGIN
    existing: tuple[ExistingObject, ...] = ()
    seeds: range = range(1, 3)
    begins_in_outage: bool = False
