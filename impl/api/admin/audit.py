"""Auditing of requests: the rules for what is recorded, and the admin operations that read the audit log."""

import re
from contextlib import suppress
from functools import cache
from typing import Final
from urllib.parse import unquote

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import Relay
from impl.api.http.exchange import ErrorBody, Request, Response
from impl.base.environment import Clock
from impl.cluster.secret import PROOF
from impl.services.admin.audit_log import AuditEvent, AuditKind, AuditLog, AuditQuery, newest

TEXT_CHARACTERS_MAX: Final = 1200
_ONLY_READS: Final = re.compile(
    r"(iam|admin)_(get|list|simulate|explain)_.*|sts_(get_caller_identity|get_access_key_info|decode_.*)"
    r"|iceberg_(sign_request|plan_table_scan|cancel_planning|report_metrics|simulate_policy)"
    r"|sharing_(list_.*|get_share|version|metadata)"
    r"|s3_select_object_content|internal_(admin|heads)"
)
"""The names of operations that are not audited as writes, despite their HTTP method.

Each of them either changes nothing, or is recorded by the node that relays it.
"""
_ON_OBJECTS: Final = re.compile(
    r"iceberg_(update_table|replace_view|commit_transaction)|sharing_file"
    r"|put|delete|internal_part_put|origin_(put|restore|events)"
    r"|s3_((put|post|copy|delete|restore)_objects?(_tagging)?|\w+_multipart_upload|upload_part(_copy)?)"
)
_CLAIMED_KEY: Final = re.compile(r"(?:Credential=|AWSAccessKeyId=|^AWS )([\w.+@-]{1,128})")
_VERSION: Final = re.compile(r"\bversion(?:Id)?=[^&]*")


@cache
def kind_of_write(operation: str) -> AuditKind | None:
    """Return the kind of audit event for an operation that was requested with a writing HTTP method.

    The result is "object" for operations on objects, None for operations that need no record, and "change" for all
    others, including unknown ones.
    """
    return None if _ONLY_READS.fullmatch(operation) else "object" if _ON_OBJECTS.fullmatch(operation) else "change"


class AuditPage(msgspec.Struct, frozen=True):
    """A page of audit events, newest first.

    `next_cursor` is null on the last page. `missing` maps each node whose audit log could not be read to the reason.
    """

    events: list[AuditEvent]
    next_cursor: str | None
    missing: dict[str, str]


class NodeAuditQuery(AuditQuery, frozen=True, kw_only=True):
    """A query of one node's audit log."""

    node: str


class AuditAdmin:
    """The section of the admin API that reads the audit logs of the nodes."""

    def __init__(self, log: AuditLog, relay: Relay) -> None:
        self._log = log
        self._relay = relay

    @endpoint("GET", "/audit", "ListAuditEvents")
    async def of_cluster(self, params: AuditQuery) -> AuditPage:
        """Return a page of the matching audit events of all nodes, newest first."""
        fields = msgspec.structs.asdict(params)
        found, missing = await self._relay.call_all(self.of_node, lambda node: NodeAuditQuery(node=node, **fields))
        events = newest([event for events in found.values() for event in events], params.limit)
        return AuditPage(events, events[-1].id if len(events) == params.limit else None, missing)

    @endpoint("GET", "/nodes/{node}/audit", "ListNodeAuditEvents", needs=("admin:ListAuditEvents",))
    async def of_node(self, params: NodeAuditQuery) -> list[AuditEvent]:
        """Return the newest matching audit events of one node."""
        return await self._log.find(params)


class Auditor:
    """The writer that records this node's requests in its audit log."""

    def __init__(self, log: AuditLog, node_id: str, clock: Clock) -> None:
        self._log = log
        self._node_id = node_id
        self._clock = clock

    async def record(self, kind: AuditKind, operation: str, request: Request, response: Response) -> None:
        """Add a request to the audit log. Call this before the response is sent.

        An event of the kind "change" is written durably before this method returns. A failed request that certainly had
        no effect is recorded only if it is a denial. A node's request for an authentication challenge is not recorded.
        """
        headers = dict(response.headers)
        if kind == "denial":
            if operation.startswith("internal_") and PROOF not in request.headers:
                return  # that is how a node asks for a challenge
        elif response.status >= 400 and not _may_have_happened(response.status, headers.get("x-amberio-outcome")):
            return
        identity = request.identity
        event = AuditEvent(
            time_ms=self._clock.now_ms(),
            kind=kind,
            node=self._node_id,
            request_id=request.request_id,
            operation=operation,
            resource=(request.resource or unquote(request.path))[:TEXT_CHARACTERS_MAX],
            status=response.status,
            error=request.error_code or _code_in(response),
            principal="" if identity.anonymous else identity.arn,
            account=identity.owner,
            access_key_id=identity.access_key_id or _claimed_key(request),
            source_ip=request.source_ip,
            details=(request.details or " ".join(_VERSION.findall(request.query)))[:TEXT_CHARACTERS_MAX],
            denial=headers.get("x-amberio-denial", ""),
        )
        if kind == "change":
            await self._log.add_durably(event)
        else:
            self._log.add(event)


def _may_have_happened(status: int, outcome: str | None) -> bool:
    return outcome == "unknown" or (outcome is None and status in (500, 503))


def _code_in(response: Response) -> str:
    if response.status >= 400 and isinstance(response.body, bytes):
        with suppress(msgspec.DecodeError):
            return msgspec.json.decode(response.body, type=ErrorBody).error.code
    return ""


def _claimed_key(request: Request) -> str:
    found = _CLAIMED_KEY.search(request.header(b"authorization") or request.query)
    return found[1] if found else (request.header(b"x-access-key") or "")[:128]
