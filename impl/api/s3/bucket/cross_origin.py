"""CORS: applies the bucket's rules to preflight requests and adds CORS headers to every other answer.

Neither needs credentials. Whether a page may read an answer is independent of whether its request was authorised, and
pages must be able to read refusals too.
"""

from collections.abc import Callable

from impl.api.http.exchange import HeaderPairs, Request, Response
from impl.api.s3.wire import cors
from impl.errors import AmberioError
from impl.s3_errors import CorsForbidden, NoSuchBucket
from impl.services.buckets.service import Buckets


class CrossOrigin:
    """The CORS protocol for all buckets. `bucket_of` finds the bucket that a request names, if any."""

    def __init__(self, buckets: Buckets, bucket_of: Callable[[Request], str | None]) -> None:
        self._buckets = buckets
        self._bucket_of = bucket_of

    async def preflight(self, request: Request) -> Response:
        """The answer to OPTIONS. Raises BadRequest, CorsForbidden."""
        if (name := self._bucket_of(request)) is None:
            raise CorsForbidden("CORSResponse: CORS is not enabled for this bucket.", Method=request.method)
        try:
            bucket = await self._buckets.require(name)
        except NoSuchBucket:
            raise CorsForbidden("CORSResponse: Bucket not found", Method=request.method) from None
        names = (b"origin", b"access-control-request-method", b"access-control-request-headers")
        return Response(200, _titled(cors.preflight(bucket.documents.cors, *map(request.header, names))))

    async def headers(self, request: Request) -> HeaderPairs:
        """The CORS headers for the answer to any other request."""
        origin = request.header(b"origin")
        if origin is None or request.method == "OPTIONS" or request.refusal is not None:
            return ()
        try:
            bucket = self._bucket_of(request)
            rules = (await self._buckets.require(bucket)).documents.cors if bucket is not None else ()
        except AmberioError:
            return ()  # without rules no page may read the answer; the answer itself reports the error
        return _titled(cors.actual(rules, origin, request.method))


def _titled(headers: cors.Headers) -> HeaderPairs:
    return tuple((name.title(), value) for name, value in headers)
