"""A client's connection to a simulated node, with latency in both directions.

A request goes to the node's router without being serialised. Failures look as
they do to a real client: NotSent is raised only if the request never reached the node.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

from tracegen.core.cluster import Response
from tracegen.core.errors import Lost, NotSent
from tracegen.systems.amberio.sim.http import SimRequest, draw_transfer
from tracegen.systems.amberio.workload.native import BLOBS

if TYPE_CHECKING:
    from tracegen.systems.amberio.sim.cluster import SimCluster

STORED: Final = (200, 201)


class SimConnection:
    """See `face.Connection`."""

    def __init__(self, cluster: "SimCluster", node: str) -> None:
        self._cluster = cluster
        self._node = node

    async def request(
        self, method: str, target: str, headers: Sequence[tuple[str, str]], body: bytes | None, deadline_s: float
    ) -> Response:
        """Raises NotSent if the request certainly never reached the node, and Lost if it may have."""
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
        if method == "PUT" and body is not None and isinstance(response, Response) and response.status in STORED:
            cluster.acknowledged(target, body, is_encrypted=b"x-amz-server-side-encryption" in response.headers)
        latency_s = cluster.client_latency_s()
        if response == "late" or cluster.loop.time() + latency_s > end_s:
            raise Lost(f"{name} did not answer within {deadline_s:g} s")
        if isinstance(response, str):
            raise Lost(f"the connection to {name} broke")
        await cluster.loop.sleep(latency_s)
        return response

    def close(self) -> None:
        return None


def _path_in(target: str) -> str:
    """The path of the object that a request is about."""
    return unquote(target.partition("?")[0]).removeprefix(BLOBS).removeprefix("/")
