"""A second check of a request's credentials and permissions, made when its XML or JSON body has arrived.

A request is authorized when its head arrives. A client could then send white space for hours, and decide what to delete
or to configure after its key is revoked. Uploads of objects are exempt, because their head names everything that they
will change.
"""

from collections.abc import Awaitable, Callable

from impl.access.auth import Verified
from impl.api.http.body import BodyStream
from impl.api.http.exchange import Request
from impl.base.errors import Overloaded
from impl.node.interface import Node
from impl.services.rules import bucket as registers


def check_again_at_end(request: Request, verify: Callable[[], Awaitable[Verified]], node: Node) -> None:
    """Arrange for a request to be authenticated again when its streamed body has been read to the end.

    The last read then raises any error of `verify`. It raises Overloaded if the caller's or the bucket's permissions
    have changed, so that the client retries and is checked against the current ones. Nothing happens if the body is not
    a stream.

    `verify` must repeat the authentication using the time of the first check.
    """

    async def check() -> None:
        is_same_caller = (await verify()).identity.principal.rights == request.identity.principal.rights
        if not is_same_caller or (request.bucket is not None and await _has_changed(request.bucket, node)):
            raise Overloaded("permissions were changed while the body arrived, and nothing was done; try again")

    if isinstance(request.body, BodyStream):
        request.body.before_end(check)


async def _has_changed(bucket: registers.Bucket, node: Node) -> bool:
    """Return whether a bucket's protections have changed since the bucket was read.

    A deleted or recreated bucket counts as unchanged, because operations have their own errors for that case.
    """
    head = await node.head(registers.path_of(bucket.name))
    if head is None or head.deleted or head.etag == bucket.etag:
        return False
    found = registers.of_head(bucket.name, head)
    return found.is_same(bucket) and found.protections != bucket.protections
