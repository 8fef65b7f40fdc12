"""Repeats a read in another form if a store cannot serve it as it was sent. No rule depends on a provider's name.

A read has no effect, so it may be sent again. What a store does with writes is found out at attachment (`probe.py`).
"""

from collections.abc import Awaitable, Callable, Set
from typing import Final

from msgspec.structs import replace

from impl.base.errors import OriginRefused
from impl.origin.remote.client.requests import ACCEPT_ENCODING, OriginRequest
from impl.origin.remote.client.responses import OriginResponse

CHECKSUM_MODE: Final = "x-amz-checksum-mode"
OPTIONAL_HEADERS: Final = frozenset((CHECKSUM_MODE, "x-amz-optional-object-attributes"))
"""The headers that only ask for more details, so that a read is still useful without them."""
_UNSUPPORTED: Final = (400, 501)

Send = Callable[[OriginRequest], Awaitable[OriginResponse]]


async def read_with_fallbacks(send: Send, request: OriginRequest, unsupported: set[str]) -> OriginResponse:
    """Send a read, and return a response that describes the object as it is stored. Raises the errors of `send`.

    Some stores decompress an object with `Content-Encoding: gzip` unless the request accepts gzip. Others compress any
    response if the request does accept it, and then state no size. So only the second request for an object accepts it.

    Args:
        unsupported: The optional headers that the origin is known to reject. This function adds to the set.
    """
    response = await _with_optional_headers(send, request, unsupported)
    if not response.is_decompressed:
        return response
    as_stored = replace(request, headers={**request.headers, ACCEPT_ENCODING: "gzip"})
    return await _with_optional_headers(send, as_stored, unsupported)


async def _with_optional_headers(send: Send, request: OriginRequest, unsupported: set[str]) -> OriginResponse:
    request = _without(request, unsupported)
    optional = OPTIONAL_HEADERS.intersection(request.headers)
    try:
        return await send(request)
    except OriginRefused as refusal:
        is_unsupported = refusal.reply.status in _UNSUPPORTED
        # The checksum of an object under KMS needs kms:Decrypt, which a HEAD does not need otherwise.
        may_need_permission = refusal.reply.code == "AccessDenied" and request.method == "HEAD"
        if not optional or not (is_unsupported or may_need_permission):
            raise
    response = await send(_without(request, optional))
    if is_unsupported:
        unsupported.update(optional)
    return response


def _without(request: OriginRequest, names: Set[str]) -> OriginRequest:
    if names.isdisjoint(request.headers):
        return request
    return replace(request, headers={name: value for name, value in request.headers.items() if name not in names})
