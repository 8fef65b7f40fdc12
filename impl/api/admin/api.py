"""The sections of the admin API, and their routes. `impl/api/native/guard.py` checks the permission of each request."""

import re
from collections.abc import Sequence
from functools import partial
from typing import Annotated, Any, Final

import msgspec

from impl.access.authorizer import decide
from impl.api.admin.audit import AuditAdmin
from impl.api.admin.buckets import BucketsAdmin
from impl.api.admin.cluster import ClusterAdmin
from impl.api.admin.configuration import ConfigurationAdmin
from impl.api.admin.disks import DisksAdmin
from impl.api.admin.durability import DurabilityAdmin
from impl.api.admin.encryption import EncryptionAdmin
from impl.api.admin.endpoints import Endpoint, endpoint, endpoints_of
from impl.api.admin.examination import ExaminationAdmin
from impl.api.admin.lifecycle import LifecycleAdmin
from impl.api.admin.limits import LimitsAdmin
from impl.api.admin.membership import MembershipAdmin
from impl.api.admin.nodes import NodesAdmin
from impl.api.admin.openapi import document
from impl.api.admin.origins import OriginsAdmin
from impl.api.admin.recovery import RecoveryAdmin
from impl.api.admin.relay import Relay
from impl.api.admin.traces import TracesAdmin
from impl.api.http.exchange import Operation, Request
from impl.api.http.routes import Route
from impl.api.native.guard import ADMIN
from impl.base.environment import Clock


class IdentityQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The input of GetIdentity. `actions` lists the policy actions to test, separated by commas."""

    actions: Annotated[str, msgspec.Meta(max_length=500)] = ""


class Caller(msgspec.Struct, frozen=True):
    """The identity that signed a request, and some of its permissions.

    `allowed` lists those of the queried actions that the caller may perform on all resources. `node` is the id of the
    responding node, and `time_ms` is that node's clock, in milliseconds since the Unix epoch.
    """

    arn: str
    account: str
    allowed: list[str]
    node: str
    time_ms: int


class IdentityAdmin:
    """The section of the admin API that tells callers who they are. Every key may use it."""

    def __init__(self, node_id: str, region: str, clock: Clock) -> None:
        self._node_id = node_id
        self._region = region
        self._clock = clock

    @endpoint("GET", "/identity", "GetIdentity", needs=())
    async def identity(self, params: IdentityQuery, request: Request) -> Caller:
        """Return the identity that signed this request, and which of the given policy actions it may perform."""
        identity, now_ms = request.identity, self._clock.now_ms()
        properties = request.properties(now_ms, self._region)
        allowed = [each for each in params.actions.split(",") if each and decide(identity, each, "*", properties)]
        return Caller(identity.arn, identity.owner, allowed, self._node_id, now_ms)


class DescriptionAdmin:
    """The section of the admin API that serves the OpenAPI document of the given endpoints."""

    def __init__(self, endpoints: Sequence[Endpoint]) -> None:
        self._endpoints = endpoints

    @endpoint("GET", "/openapi.json", "GetOpenApi")
    async def openapi(self) -> dict[str, Any]:
        """Return the OpenAPI document of the admin API."""
        return document(self._endpoints)


SECTIONS: Final[tuple[type, ...]] = (
    IdentityAdmin,
    ClusterAdmin,
    NodesAdmin,
    ExaminationAdmin,
    DisksAdmin,
    MembershipAdmin,
    DurabilityAdmin,
    RecoveryAdmin,
    BucketsAdmin,
    OriginsAdmin,
    LimitsAdmin,
    AuditAdmin,
    TracesAdmin,
    ConfigurationAdmin,
    DescriptionAdmin,
    EncryptionAdmin,
    LifecycleAdmin,
)
"""The classes that declare admin operations, apart from those of components.

`impl/server/server.py` creates one instance of each class.
"""


def admin_routes(sections: Sequence[object], relay: Relay) -> tuple[Route, ...]:
    """Return the HTTP routes for all `@endpoint` methods of the given objects.

    An operation with `{node}` in its path is registered with the relay, and runs on the node that the URL names. If a
    section's class sets HAS_UNVERSIONED_URLS, its operations are also served without `/v1` in the URL.
    """
    operations: dict[str, dict[str, Operation]] = {}
    for section in sections:
        for each in endpoints_of(type(section)):
            run = getattr(section, each.function.__name__)
            if "node" in each.parameters:
                relay.offer(run)
                run = partial(relay.call, run)
            operation = Operation(_metric(each), partial(each.handle, run), each.right)
            operations.setdefault(each.pattern, {})[each.method] = operation
            if getattr(section, "HAS_UNVERSIONED_URLS", False):
                operations.setdefault(each.pattern.replace("/v1", "", 1), {})[each.method] = operation
    return tuple(Route(pattern, by_method) for pattern, by_method in operations.items())


def _metric(each: Endpoint) -> str:
    return ADMIN + re.sub(r"(?<!^)(?=[A-Z])", "_", each.name).lower()
