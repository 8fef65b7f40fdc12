"""The gate that withholds the acknowledgement of a change of settings until a write-through site has saved it.

The operation runs to its end first, so that a key can be revoked during an outage of the origin.
"""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from impl.api.admin.audit import kind_of_write
from impl.api.http.exchange import Operation, Request, Response
from impl.api.native.guard import ADMIN
from impl.base.errors import AmberioError, NotSaved
from impl.services.recovery.service import SETTINGS_CHANGE, Checkpoints, SettingsChange

_IAM: Final = "iam_"
_OF_SETTINGS: Final = ("s3_", _IAM, ADMIN)
_DETACH: Final = ADMIN + "detach_origin"
"""The operation that never waits. It only begins a transfer, and must be able to leave an origin that is gone."""
_MOVE: Final = ADMIN + "change_origin"


class SavedSettingsGate:
    """A wrapper of operations that replaces the success of an unsaved change of settings with `NotSaved`.

    `render_error` formats an error for the API to which a request belongs.
    """

    def __init__(self, checkpoints: Checkpoints, render_error: Callable[[Request, AmberioError], Response]) -> None:
        self._checkpoints = checkpoints
        self._render_error = render_error

    def around(self, inner: Operation) -> Operation:
        """Return a copy of an operation that passes this gate."""

        async def handle(request: Request) -> Response:
            token = SETTINGS_CHANGE.set(change := SettingsChange())
            try:
                response = await inner.handle(request)
            finally:
                SETTINGS_CHANGE.reset(token)
            name = request.operation or inner.name
            if name.startswith(_IAM):  # A repeated revocation changes nothing, and tools take its 404 for success.
                looks_done = (response.status < 300 or response.status == 404) and not request.identity.anonymous
            else:
                looks_done = change.save is not None and response.status < 300
            if looks_done and name.startswith(_OF_SETTINGS) and name != _DETACH and kind_of_write(name) == "change":
                try:
                    await self._checkpoints.require_saved(change, may_move=name == _MOVE)
                except NotSaved as error:
                    return self._render_error(request, error)
            return response

        return replace(inner, handle=handle)
