"""Auditing of requests: the rules for what is recorded, and the admin operations that read the audit log."""

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache
from typing import Final
from urllib.parse import unquote

import msgspec

from impl.api.admin.endpoints import endpoint
from impl.api.admin.relay import Relay
from impl.api.http.exchange import ErrorBody, Request, Response
from impl.base.environment import Clock
from impl.base.s3_errors import AccessDenied
from impl.cluster.secret import PROOF
from impl.services.admin.audit_log import ATTEMPTED, GAP, AuditEvent, AuditKind, AuditLog, AuditQuery, newest

TEXT_CHARACTERS_MAX: Final = 1200
_READS: Final = ("GET", "HEAD", "OPTIONS")
_WRITE_BY_GET: Final = ("iam_", "sts_", "sharing_")
"""The name prefixes of operations that may need an audit record even if they are sent by GET.

AWS's query protocol accepts any action by any method, and a query of a shared table hands out access.
"""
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

    `next_cursor` is null on the last page. `missing` maps a node to the reason why events of it are missing: its audit
    log could not be read, or it has dropped events. A search is complete only if `missing` is empty on all its pages.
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
        for gap in (event for event in reversed(events) if event.operation == GAP):
            until = datetime.fromtimestamp(gap.time_ms // 1000 + 1, UTC)
            missing[gap.node] = f"it has dropped some events from before {until:%Y-%m-%d %H:%M:%S} UTC"
        return AuditPage(events, events[-1].id if len(events) == params.limit else None, missing)

    @endpoint("GET", "/nodes/{node}/audit", "ListNodeAuditEvents", needs=("admin:ListAuditEvents",))
    async def of_node(self, params: NodeAuditQuery) -> list[AuditEvent]:
        """Return the newest matching audit events of one node."""
        return await self._log.find(params)


class AuditedRequest:
    """The state of one request's audit record. It implements `RequestAudit`.

    Attributes:
        attempt: The event that announced the request as a change, if there is one.
        refused: The keys to which access was denied, although the request as a whole succeeds.
    """

    def __init__(self, auditor: "Auditor", request: Request, operation: str) -> None:
        self._auditor = auditor
        self._operation = operation
        self.request = request
        self.attempt: AuditEvent | None = None
        self.refused: Sequence[str] = ()

    @property
    def operation(self) -> str:
        """The most precise name of the request's operation that is known so far."""
        return self.request.operation or self._operation

    @property
    def kind(self) -> AuditKind | None:
        """The kind of event that the request needs unless it is denied, or None if it needs none."""
        if self.request.method in _READS and not self.operation.startswith(_WRITE_BY_GET):
            return None
        return "change" if self.request.bypasses else kind_of_write(self.operation)

    async def announce(self, may_bypass: bool) -> None:
        if self.attempt is None and (may_bypass or self.kind == "change"):
            self.attempt = await self._auditor.record_attempt(self)

    def note_refused(self, keys: Sequence[str]) -> None:
        self.refused = keys


class Auditor:
    """The writer that records this node's requests in its audit log. Its methods wait as `AuditLog.add` does."""

    def __init__(self, log: AuditLog, node_id: str, clock: Clock) -> None:
        self._log = log
        self._node_id = node_id
        self._clock = clock

    async def record_attempt(self, audited: AuditedRequest) -> AuditEvent:
        """Record that a request is about to change something, and return the event."""
        attempt = self._event("change", audited, Response(ATTEMPTED))
        await self._log.add((attempt,))
        return attempt

    async def record(self, kind: AuditKind | None, audited: AuditedRequest, response: Response) -> None:
        """Record the outcome of a request in place of its attempt. Call this before the response is sent.

        If `kind` is None, the outcome needs no event. A failed request that certainly had no effect is recorded only if
        it is a denial. A node's request for an authentication challenge is not recorded.
        """
        if kind == "denial":
            is_recorded = not audited.operation.startswith("internal_") or PROOF in audited.request.headers
        else:
            outcome = dict(response.headers).get("x-amberio-outcome")
            is_recorded = response.status < 400 or _may_have_happened(response.status, outcome)
        events = [self._event(kind, audited, response)] if kind is not None and is_recorded else []
        if audited.refused:
            keys = msgspec.json.encode(audited.refused).decode()
            details = f"refused={len(audited.refused)} {keys}"[:TEXT_CHARACTERS_MAX]
            denial = self._event("denial", audited, response)
            events.append(msgspec.structs.replace(denial, error=AccessDenied.code, details=details))
        if events or audited.attempt:
            await self._log.add(events, audited.attempt)

    def _event(self, kind: AuditKind, audited: AuditedRequest, response: Response) -> AuditEvent:
        """Return an event for a request. It has the time, and so the id, of any attempt that it replaces."""
        request, identity = audited.request, audited.request.identity
        return AuditEvent(
            time_ms=audited.attempt.time_ms if audited.attempt else self._clock.now_ms(),
            kind=kind,
            node=self._node_id,
            request_id=request.request_id,
            operation=audited.operation,
            resource=(request.resource or unquote(request.path))[:TEXT_CHARACTERS_MAX],
            status=response.status,
            error=request.error_code or _code_in(response),
            principal="" if identity.anonymous else identity.arn,
            account=identity.owner,
            access_key_id=identity.access_key_id or _claimed_key(request),
            source_ip=request.source_ip,
            details=(request.details or " ".join(_VERSION.findall(request.query)))[:TEXT_CHARACTERS_MAX],
            denial=dict(response.headers).get("x-amberio-denial", ""),
        )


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
