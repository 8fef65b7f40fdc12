"""Tells a caller who it is, so that the console offers only what it may use."""

from typing import Annotated

import msgspec

from impl.access.authorizer import decide
from impl.api.admin.endpoints import endpoint
from impl.api.http.exchange import Request
from impl.environment import Clock


class IdentityQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Policy actions, separated by commas."""

    actions: Annotated[str, msgspec.Meta(max_length=500)] = ""


class Caller(msgspec.Struct, frozen=True):
    """The caller, and those of the actions that it is `allowed` on all resources. `node` answers, at its `time_ms`."""

    arn: str
    account: str
    allowed: list[str]
    node: str
    time_ms: int


class IdentityAdmin:
    """The one operation that every key may use."""

    def __init__(self, node_id: str, region: str, clock: Clock) -> None:
        self._node_id = node_id
        self._region = region
        self._clock = clock

    @endpoint("GET", "/identity", "GetIdentity", needs=())
    async def identity(self, asked: IdentityQuery, request: Request) -> Caller:
        """Who signed this request, and which of some actions it is allowed."""
        identity, now_ms = request.identity, self._clock.now_ms()
        properties = request.properties(now_ms, self._region)
        allowed = [each for each in asked.actions.split(",") if each and decide(identity, each, "*", properties)]
        return Caller(identity.arn, identity.owner, allowed, self._node_id, now_ms)
