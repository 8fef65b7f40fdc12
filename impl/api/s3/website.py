"""The website endpoint: serves a bucket to browsers, with index documents, error pages and redirects.

Each page is read by an anonymous GetObject, so a website shows exactly what the S3 API would show to anyone.
"""

from collections.abc import AsyncGenerator, Sequence
from html import escape
from typing import Final
from urllib.parse import quote

from impl.api.http.exchange import Handler, Request, Response
from impl.api.s3.wire import error_responses
from impl.api.s3.wire.names import bucket_of_host, decode_path, host_name
from impl.base.errors import AmberioError
from impl.base.s3_errors import AccessDenied, MethodNotAllowed, NoSuchKey, NoSuchWebsiteConfiguration
from impl.services.buckets.service import Buckets
from impl.services.rules.bucket import check_bucket_name
from impl.services.rules.website import PageUrl, WebsiteConfiguration

_FOR_POLICIES: Final = (b"referer", b"user-agent")
_FOR_CACHES: Final = (
    b"if-match",
    b"if-none-match",
    b"if-modified-since",
    b"if-unmodified-since",
    b"if-range",
    b"range",
)
_REDIRECT: Final = "x-amz-website-redirect-location"


class Websites:
    """The server for the static websites of buckets, on host names in or below `domains`.

    Pages are fetched with `s3`, which must serve an S3 request or raise its error.
    """

    def __init__(self, buckets: Buckets, domains: Sequence[str], s3: Handler) -> None:
        self._buckets = buckets
        self._domains = domains
        self._s3 = s3

    def bucket_of(self, host: str) -> str | None:
        """Return the name of the bucket whose website a Host header addresses, or None if it addresses no website.

        The host is either `BUCKET.DOMAIN`, or a configured domain that is itself the bucket's name.
        """
        return name if (name := host_name(host)) in self._domains else bucket_of_host(host, self._domains)

    async def respond(self, request: Request, bucket: str) -> Response:
        """Serve a request for a bucket's website with a page or a redirect. Errors are returned as HTML pages."""
        request.operation = "s3_website"
        try:
            if request.method not in ("GET", "HEAD"):
                raise MethodNotAllowed(headers=(("allow", "GET, HEAD"),))
            request.bucket = await self._buckets.require(check_bucket_name(bucket))
            request.resource = f"/{bucket}{decode_path(request.path)}"
            if (website := request.bucket.documents.website) is None:
                raise NoSuchWebsiteConfiguration(BucketName=bucket)
            return await _Visit(request, bucket, website, self._s3).respond()
        except AmberioError as error:
            return _error_page(request, error)


class _Visit:
    """The handling of one request to a website: redirect rules, index documents and error documents."""

    def __init__(self, request: Request, bucket: str, website: WebsiteConfiguration, s3: Handler) -> None:
        self._request = request
        self._bucket = bucket
        self._website = website
        self._s3 = s3
        scheme, host = "https" if request.is_tls else "http", request.header(b"host") or ""
        self._page = PageUrl(scheme, host, decode_path(request.path[1:]))

    async def respond(self) -> Response:
        if (redirect := self._by_rule(None)) is not None:
            return redirect
        try:
            return await self._document()
        except AmberioError as error:
            failure = error_responses.describe(error)
            self._request.error_code = failure.code
            if (instead := self._by_rule(failure.status) or await self._error_document(failure.status)) is None:
                raise
            return instead

    def _by_rule(self, error_status: int | None) -> Response | None:
        if (found := self._website.redirect(self._page, error_status)) is None:
            return None
        (status, url), query = found, self._request.query
        return _redirect(status, f"{url}?{query}" if query and "?" not in url else url)

    async def _document(self) -> Response:
        assert self._website.index_document is not None, "or all requests are redirected"
        key, index = self._page.key, self._website.index_document.suffix
        is_folder = not key or key.endswith("/")
        try:
            found = await self._get(key + index if is_folder else key, self._request.method, _FOR_CACHES)
        except (NoSuchKey, AccessDenied):
            # a location that begins with two slashes would name another host
            if is_folder or key.startswith("/") or await self._if_public(f"{key}/{index}", "HEAD") is None:
                raise
            return _redirect(302, f"/{quote(key)}/")
        if (location := dict(found.headers).get(_REDIRECT)) is None:
            return found
        if isinstance(found.body, AsyncGenerator):
            await found.body.aclose()
        return _redirect(301, location)

    async def _error_document(self, status: int) -> Response | None:
        if self._website.error_document is None or status not in (400, 403, 404):
            return None
        found = await self._if_public(self._website.error_document.key, self._request.method)
        return None if found is None else Response(status, found.headers, found.body, found.length)

    async def _if_public(self, key: str, method: str) -> Response | None:
        try:
            return await self._get(key, method, ())
        except (NoSuchKey, AccessDenied):
            return None

    async def _get(self, key: str, method: str, passed: tuple[bytes, ...]) -> Response:
        visit = self._request
        headers = {name: visit.headers[name] for name in (*_FOR_POLICIES, *passed) if name in visit.headers}
        request = Request(method, f"/{self._bucket}/{quote(key)}", "", headers, visit.request_id)
        request.source_ip, request.is_tls, request.tls_version = visit.source_ip, visit.is_tls, visit.tls_version
        return await self._s3(request)


def _redirect(status: int, location: str) -> Response:
    return Response(status, (("Location", location),))


def _error_page(request: Request, error: AmberioError) -> Response:
    failure = error_responses.describe(error)
    request.error_code = failure.code
    facts = (("Code", failure.code), ("Message", failure.message), *failure.details, ("RequestId", request.request_id))
    items = "".join(f"<li>{name}: {escape(value)}</li>\n" for name, value in facts)
    title = f"{failure.status} {failure.code}"
    page = f"<!DOCTYPE html>\n<title>{title}</title>\n<h1>{title}</h1>\n<ul>\n{items}</ul>\n".encode()
    headers = (("Content-Type", "text/html; charset=utf-8"), ("x-amz-error-code", failure.code), *failure.headers)
    return Response(failure.status, headers, page, len(page))
