"""The gate that closes a site to its clients once a node knows that a recovery has replaced the site.

Such a site has old objects and old access rules, and its changes reach nobody. It stays open only as far as an operator
needs it: root keys may read, so that they can copy unshipped objects, and may manage nodes and detach buckets.
"""

from collections.abc import Callable
from functools import partial
from typing import Final
from urllib.parse import parse_qs

from msgspec.structs import replace

from impl.access.credentials import KeyRing
from impl.api.admin.audit import kind_of_write
from impl.api.http.exchange import Operation, Request, Response
from impl.api.http.routes import Route
from impl.api.native.guard import ADMIN
from impl.base.errors import AmberioError, Fenced, OutcomeUnknown
from impl.origin.exclusive.site import SiteRegister
from impl.services.recovery.replacement import REPLACED, ReplacementWatch

_READS: Final = ("GET", "HEAD", "OPTIONS")
_FOR_OPERATORS: Final = frozenset(
    ADMIN + name
    for name in ("detach_origin", "detach_volume", "export_configuration", "change_membership", "verify_recovery")
)
"""The admin operations that a replaced site still executes, besides reads and the operations on a single node."""


class ReplacedSiteGate:
    """A wrapper of routes that refuses requests once `watch` finds that the site is replaced.

    `render_error` formats an error for the API to which a request belongs.
    """

    def __init__(
        self,
        site: SiteRegister,
        watch: ReplacementWatch,
        keys: KeyRing,
        render_error: Callable[[Request, AmberioError], Response],
    ) -> None:
        self._watch = watch
        self._site = site
        self._keys = keys
        self._render_error = render_error

    def around(self, route: Route) -> Route:
        """Return a copy of a route whose operations pass this gate."""
        return route.wrapped(partial(self._operation, "/nodes/" in route.pattern))

    def _operation(self, is_of_node: bool, inner: Operation) -> Operation:
        site, is_admin = self._site, inner.name.startswith(ADMIN)
        is_for_operators = (is_admin and is_of_node) or inner.name in _FOR_OPERATORS

        def is_refused(request: Request) -> bool:
            # AWS's query protocol accepts any action by any method.
            return not is_for_operators and (request.method not in _READS or "Action" in parse_qs(request.query))

        async def handle(request: Request) -> Response:
            # An operator who watches the status must not wait for the origin, so such a read is checked afterwards.
            is_checked_later = is_admin and request.method in _READS and not site.is_replaced
            if not is_checked_later and await self._watch.is_replaced():
                if is_refused(request):
                    return self._render_error(request, Fenced(REPLACED))
                if self._keys.is_set:
                    request.unless_root = Fenced(REPLACED)
            response = await inner.handle(request)
            is_unchecked = is_checked_later and response.status < 300 and not request.identity.root
            if is_unchecked and await self._watch.is_replaced():
                return self._render_error(request, Fenced(REPLACED))
            # A site may find out only when it tries to save this very change of settings in its checkpoint.
            is_too_late = site.is_replaced and response.status < 300 and is_refused(request)
            if is_too_late and kind_of_write(request.operation or inner.name) == "change":
                return self._render_error(request, OutcomeUnknown(REPLACED))
            return response

        return replace(inner, handle=handle)
