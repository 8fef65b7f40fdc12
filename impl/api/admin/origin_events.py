"""The webhook at which a shared origin reports its changes (docs/operate/cache.md#keep-the-cache-fresh-with-events).

The webhook is not behind the access guard. It accepts only the bucket's event token, which no other API accepts.
"""

import hashlib
import hmac
from functools import partial
from typing import Final

from impl.api.http.exchange import Operation, Request, Response, read_body
from impl.api.http.routes import Route
from impl.base.s3_errors import AccessDenied
from impl.origin.node_cache import Cache
from impl.origin.shared.events.notifications import NOTIFICATION_BYTES_MAX
from impl.services.buckets.origin_events import apply_events
from impl.services.buckets.service import Buckets

PREFIX: Final = "/_events/"


def webhook_route(buckets: Buckets, cache: Cache) -> Route:
    """Return the route of `POST /_events/BUCKET`, which responds with 200 once the event's keys are marked."""
    return Route(f"{PREFIX}[^/]+", {"POST": Operation("origin_events", partial(_receive, buckets, cache))})


async def _receive(buckets: Buckets, cache: Cache, request: Request) -> Response:
    bucket = await buckets.find(request.path.removeprefix(PREFIX))
    if bucket is None or bucket.origin is None or not _has_token(request, bucket.origin.event_token_sha256):
        raise AccessDenied("this needs the bucket's event token; send it as `Authorization: Bearer TOKEN`")
    document = await read_body(request, NOTIFICATION_BYTES_MAX)
    if errors := await apply_events(cache, bucket.name, bucket.origin, [document]):
        raise errors[0]
    return Response(200)


def _has_token(request: Request, sha256: str) -> bool:
    scheme, _, token = request.headers.get(b"authorization", b"").partition(b" ")
    return scheme.lower() == b"bearer" and hmac.compare_digest(hashlib.sha256(token).hexdigest(), sha256)
