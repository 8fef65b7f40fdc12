"""Cluster membership, under /internal/v1: the configuration for joining nodes, and draining.

Callers must know the cluster secret. The node proves that it knows the secret too: each response carries a proof over
its body.
"""

from collections.abc import Callable
from typing import Final, Protocol

import msgspec
import structlog

from impl.api.http import arguments
from impl.api.http.exchange import Handler, Operation, Request, Response, json_response
from impl.api.http.routes import Route
from impl.api.internal.authentication import NodesOnly
from impl.api.internal.replica import PREFIX
from impl.base.errors import InvalidArgument
from impl.protocol.membership import Membership

CLUSTER: Final = PREFIX + "/cluster"
DRAIN: Final = PREFIX + "/drain"


log = structlog.get_logger(__name__)


class Drainable(Protocol):
    """A node that can be drained. Setting `draining` to true diverts new work to other nodes."""

    draining: bool


class DrainRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    draining: bool


class DrainResponse(msgspec.Struct, frozen=True):
    """A node's drain status. `requests` counts the requests in progress there, apart from this one."""

    node_id: str
    draining: bool
    requests: int


class MembershipApi:
    """The internal operations that send the cluster's configuration to joining nodes, and that drain this node.

    Args:
        membership: Returns the current membership. A joining node must already be in it.
        shared: Builds the document that a joining node receives (impl/server/configuration.py).
        drainable: This node.
        in_flight: Returns the number of requests in progress, including the current one.
    """

    def __init__(
        self,
        node_id: str,
        membership: Callable[[], Membership],
        shared: Callable[[Membership], msgspec.Struct],
        drainable: Drainable,
        in_flight: Callable[[], int],
        nodes_only: NodesOnly,
    ) -> None:
        self._node_id = node_id
        self._membership = membership
        self._shared = shared
        self._drainable = drainable
        self._in_flight = in_flight
        self._nodes_only = nodes_only

    def routes(self) -> tuple[Route, ...]:
        """Return the routes for joining and for draining."""
        drain = {"GET": self._operation("drain_status", self.status), "POST": self._operation("drain", self.drain)}
        return (*self.routes_of_joining(), Route(DRAIN, drain))

    def routes_of_joining(self) -> tuple[Route, ...]:
        """Return the routes that a joining node may need even before this node serves clients."""
        return (Route(CLUSTER, {"GET": self._operation("cluster", self.cluster)}),)

    def _operation(self, name: str, handle: Handler) -> Operation:
        return Operation(f"internal_{name}", self._nodes_only.guarded(handle))

    async def cluster(self, request: Request) -> Response:
        """Respond with the cluster's record and configuration, for the node named by the query argument `node`.

        Raises:
            InvalidArgument: That node is not a member of the cluster.
        """
        node_id = arguments.query_arguments(request.query).get("node", "")
        membership = self._membership()
        if node_id not in membership.present:
            raise InvalidArgument(
                f"there is no node {node_id[:40]!r} in this cluster; its nodes are {', '.join(membership.present)}; "
                "add it with `amberio members add`"
            )
        return self._nodes_only.proved(request, json_response(200, self._shared(membership)))

    async def status(self, request: Request) -> Response:
        """Respond with whether this node is draining, and how many other requests are still in progress."""
        status = DrainResponse(self._node_id, self._drainable.draining, max(0, self._in_flight() - 1))
        return self._nodes_only.proved(request, json_response(200, status))

    async def drain(self, request: Request) -> Response:
        """Start or stop draining this node, as the JSON body says, and respond with the drain status.

        A draining node still serves requests and votes, and keeps its slots, unlike a node that leaves. But it reports
        itself unhealthy to load balancers, other nodes list it last (`slots/resolve`), and another replica takes over
        the work that a single node does for a slot. A restart also ends a drain.
        """
        assert isinstance(request.body, bytes)
        message = arguments.json_body(request.body, DrainRequest)
        if message.draining != self._drainable.draining:
            log.info("drain" if message.draining else "undrain")
        self._drainable.draining = message.draining
        return await self.status(request)
