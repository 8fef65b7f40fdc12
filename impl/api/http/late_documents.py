"""Checks a request again when its document has arrived.

A request is admitted by its head. A client could then send white space for hours, and decide what to delete or to
configure after its key is revoked. The bodies of objects are exempt: their head says all that they will change.
"""

from collections.abc import Awaitable, Callable

from impl.access.auth import Verified
from impl.api.http.body import BodyStream
from impl.api.http.exchange import Request
from impl.base.errors import Overloaded
from impl.node.interface import Node
from impl.services.rules import bucket as registers


def check_again_at_end(request: Request, verify: Callable[[], Awaitable[Verified]], node: Node) -> None:
    """If the body is still arriving, have its last read raise what `verify` does, or Overloaded if rights have changed.

    Clients retry after that, and are then checked against the current rights. `verify` must use the time of the first
    check.
    """

    async def check() -> None:
        is_same_caller = (await verify()).identity.principal.rights == request.identity.principal.rights
        if not is_same_caller or (request.bucket is not None and await _has_changed(request.bucket, node)):
            raise Overloaded("permissions were changed while the body arrived, and nothing was done; try again")

    if isinstance(request.body, BodyStream):
        request.body.before_end(check)


async def _has_changed(bucket: registers.Bucket, node: Node) -> bool:
    """Operations have their own errors for a bucket that is gone."""
    head = await node.head(registers.path_of(bucket.name))
    if head is None or head.deleted or head.etag == bucket.etag:
        return False
    found = registers.of_head(bucket.name, head)
    return found.is_same(bucket) and found.protections != bucket.protections
