"""The middleware that all APIs share: rate limits, the audit log, and the response filters of components."""

from collections.abc import Callable, Sequence
from typing import Final, Protocol

import msgspec

from impl.access.credentials import Identity
from impl.api.admin.audit import AuditedRequest, Auditor
from impl.api.admin.limits import subjects_of
from impl.api.http.exchange import Operation, Request, Response, failure_response
from impl.api.http.routes import Route
from impl.api.native.guard import ADMIN
from impl.base.request_audit import AUDIT
from impl.services.admin.rate_limits import RateLimiter

_REFUSED: Final = (401, 403)

ResponseFilter = Callable[[Response], Response]


class RateLimits(Protocol):
    """The enforcement of rate limits, as the middleware needs it. `LimitsAdmin` implements it.

    The middleware charges the bytes of request and response bodies to `limiter`.
    """

    limiter: RateLimiter

    def admit(self, identity: Identity) -> None:
        """Count an authenticated request. Raise RateLimited if its key or its account has used up a limit."""


class Middleware:
    """A wrapper that adds rate limits, auditing and response filters to HTTP operations.

    Configuration changes and denials are always audited; writes to objects only if `audits_objects` is true. `filters`
    are applied to the responses to GET, except on host names that belong to a bucket.
    """

    def __init__(
        self, audit: Auditor, limits: RateLimits, *, audits_objects: bool, filters: Sequence[ResponseFilter]
    ) -> None:
        self._audit = audit
        self._limits = limits
        self._audited = ("change", "denial", "object") if audits_objects else ("change", "denial")
        self._filters = filters

    def around(self, routes: Sequence[Route]) -> tuple[Route, ...]:
        """Return copies of the routes whose operations are rate-limited, audited and filtered."""
        return tuple(
            msgspec.structs.replace(
                route, operations={method: self._operation(route, method) for method in route.operations}
            )
            for route in routes
        )

    def _operation(self, route: Route, method: str) -> Operation:
        inner, limiter = route.operations[method], self._limits.limiter
        is_admin = inner.name.startswith(ADMIN)
        admit = self._admit_to_admin if is_admin else self._limits.admit
        filters = self._filters if method == "GET" else ()

        async def handle(request: Request) -> Response:
            request.admit = admit
            audited = AuditedRequest(self._audit, request, inner.name)
            AUDIT.set(audited)
            try:
                response = await inner.handle(request)
            except Exception as error:
                response = failure_response(request, inner, error)
            if limiter.limits and not is_admin and response.status != 503:
                limiter.charge(subjects_of(request.identity), _body_bytes(request, response))
            kind = "denial" if response.status in _REFUSED else audited.kind
            if kind in self._audited or audited.attempt or audited.refused:
                await self._audit.record(kind if kind in self._audited else None, audited, response)
            del audited.request  # Tasks and timers that the request has started inherit AUDIT, and may live long.
            if filters and not (route.owns_host and route.owns(request.headers.get(b"host"))):
                for apply in filters:
                    response = apply(response)
            return response

        return msgspec.structs.replace(inner, handle=handle)

    def _admit_to_admin(self, identity: Identity) -> None:
        if not identity.principal.is_operator:  # a limit must not prevent its removal
            self._limits.admit(identity)


def _body_bytes(request: Request, response: Response) -> int:
    received = len(request.body) if isinstance(request.body, bytes) else request.body.received_bytes
    return received + (0 if request.method == "HEAD" else response.length)
