"""Forwarding of an admin operation to the node that its URL names.

An operator therefore needs to reach only one node, or a load balancer. The node that receives the request checks the
permission, and passes the operation on through the internal API.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, Protocol, TypeVar, cast

import msgspec

from impl.api.http.exchange import Operation, Request, Response, json_response
from impl.api.http.routes import Route
from impl.api.internal.authentication import NodesOnly
from impl.api.internal.replica import PREFIX
from impl.base.errors import AmberioError, InvalidArgument, NeverWritten, PeerError
from impl.node.interface import Node

RELAY: Final = PREFIX + "/admin"
Send = Callable[[str, bytes], Awaitable[bytes]]
"""A function that takes a node id and a body, posts the body to RELAY there, and returns the response's body.

The function raises AmberioError if the request fails.
"""


class NamesNode(Protocol):
    """The input of an operation that runs on one node, whose id is in `node`."""

    @property
    def node(self) -> str: ...


class OfNode(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request that names a node by its id."""

    node: str


Params = TypeVar("Params", bound=NamesNode)
Result = TypeVar("Result")


class _Call(msgspec.Struct, frozen=True):
    name: str
    params: Any


class _Reply(msgspec.Struct, frozen=True):
    result: Any = None
    status: int = 200
    message: str = ""


class Relay:
    """The client and the server for running admin operations on other nodes.

    An operation is a bound method that was declared with `@endpoint`, and has `{node}` in its path.
    """

    def __init__(self, node: Node, send: Send) -> None:
        self._node = node
        self._send = send
        self._offered: dict[str, Any] = {}

    def offer(self, operation: Any) -> None:
        """Register a bound `@endpoint` method, so that other nodes can call it on this node."""
        self._offered[operation.endpoint.name] = operation

    async def call(self, operation: Callable[[Params], Awaitable[Result]], params: Params) -> Result:
        """Run an operation on the node `params.node`, and return its result.

        If that is this node, the operation is called directly, and its errors pass through unchanged.

        Raises:
            NeverWritten: There is no such node, or the remote operation failed with status 404.
            InvalidArgument: The remote operation failed with another status below 500.
            PeerError: The node is down, or failed. The operation may have run.
        """
        if params.node == self._node.node_id:
            return await operation(params)
        statuses = {member.node_id: member.status for member in self._node.members()}
        if params.node not in statuses:
            raise NeverWritten(f"there is no node {params.node[:40]!r}; use one of: {', '.join(statuses)}")
        if statuses[params.node] == "down":
            raise PeerError(f"{params.node} is down, or cut off from {self._node.node_id}")
        return await self.post(operation, params)

    async def post(self, operation: Callable[[Params], Awaitable[Result]], params: Params) -> Result:
        """Run an operation on another current or former member, even if it seems down, and return the result.

        Raises:
            NeverWritten: The operation failed with status 404.
            InvalidArgument: The operation failed with another status below 500.
            PeerError: The node failed, or gave no valid response. The operation may have run.
        """
        declared = cast(Any, operation).endpoint
        content = await self._send(params.node, msgspec.json.encode(_Call(declared.name, params)))
        try:
            reply = msgspec.json.decode(content, type=_Reply)
            if reply.status == NeverWritten.status:
                raise NeverWritten(reply.message)
            if reply.status != 200:
                raise (PeerError if reply.status >= 500 else InvalidArgument)(reply.message)
            return cast(Result, msgspec.convert(reply.result, declared.types["return"], str_keys=True))
        except msgspec.DecodeError as error:
            raise PeerError(f"the response from {params.node} is invalid: {error}; check its version") from None

    async def call_all(
        self, operation: Callable[[Params], Awaitable[Result]], params_of: Callable[[str], Params]
    ) -> tuple[dict[str, Result], dict[str, str]]:
        """Run an operation on all nodes concurrently. `params_of` builds the input for a node id.

        Return the results of the nodes that succeeded and the error messages of the others, both by node id.
        """
        results: dict[str, Result] = {}
        failures: dict[str, str] = {}

        async def call_one(node: str) -> None:
            try:
                results[node] = await self.call(operation, params_of(node))
            except AmberioError as error:
                failures[node] = str(error)

        await asyncio.gather(*(call_one(member.node_id) for member in self._node.members()))
        return results, failures

    def routes(self, nodes_only: NodesOnly) -> Sequence[Route]:
        """Return the internal route at which this node receives relayed operations."""

        async def handle(request: Request) -> Response:
            assert isinstance(request.body, bytes)
            return nodes_only.proved(request, json_response(200, await self._reply(request.body)))

        return (Route(RELAY, {"POST": Operation("internal_admin", nodes_only.guarded(handle))}),)

    async def _reply(self, body: bytes) -> _Reply:
        try:
            call = msgspec.json.decode(body, type=_Call)
            operation = self._offered[call.name]
            params = msgspec.convert(call.params, operation.endpoint.types["params"])
        except (msgspec.DecodeError, KeyError) as error:
            return _Reply(None, 400, f"{self._node.node_id} does not know this call ({error}); check its version")
        if params.node != self._node.node_id:
            return _Reply(None, 400, f"the address of {params.node} leads to {self._node.node_id}; check it")
        try:
            return _Reply(await operation(params))
        except AmberioError as error:
            return _Reply(None, error.status, str(error))
