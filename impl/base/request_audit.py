"""The calls through which an API tells the audit log what it cannot see from a request and its response.

The middleware (impl/api/admin/middleware.py) sets `AUDIT` for each request.
"""

from collections.abc import Sequence
from contextvars import ContextVar
from typing import Final, Protocol


class RequestAudit(Protocol):
    """The audit record of one request, while that request is served."""

    async def announce(self, may_bypass: bool) -> None: ...

    def note_refused(self, keys: Sequence[str]) -> None: ...


AUDIT: Final[ContextVar[RequestAudit | None]] = ContextVar("audit", default=None)


async def announce_change(*, may_bypass: bool = False) -> None:
    """Record the current request as attempted, if its operation is one that the audit log counts as a change.

    An API must call this after it has authenticated a request, and before it executes it. A request for which
    `may_bypass` is true asks to bypass governance-mode retention, which is a change whatever the operation.
    """
    if (audit := AUDIT.get()) is not None:
        await audit.announce(may_bypass)


def note_refused(keys: Sequence[str]) -> None:
    """Record that access to these keys was denied, although the current request as a whole succeeds."""
    if (audit := AUDIT.get()) is not None:
        audit.note_refused(keys)
