"""A request to an origin: its URL and signature, and functions that read XML documents. No I/O."""

import hashlib
import re
from base64 import b64encode
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from html import unescape
from typing import Final
from urllib.parse import quote
from xml.etree.ElementTree import Element

import msgspec

from impl.base.errors import InvalidArgument, OriginUnavailable
from impl.base.text_limits import split_url
from impl.base.untrusted_xml import parse_xml
from impl.origin.definition.origin import AccessKey, Location, Origin
from impl.origin.remote.client.endpoints import STANDARD, Variant, bucket_url
from impl.origin.remote.client.exchange import EXCHANGE, HEADER
from impl.origin.remote.client.transport import HttpRequest

OBJECT_BYTES_MAX: Final = 2**60
PAYLOAD_HASH: Final = "x-amz-content-sha256"
ACCEPT_ENCODING: Final = "accept-encoding"
FIRST_BYTE: Final = "bytes=0-0"
"""The range of a GET that is sent in place of a HEAD, because only a response with a body explains a 404."""
SSE: Final = "x-amz-server-side-encryption"
SSE_KEY_ID: Final = f"{SSE}-aws-kms-key-id"
ELEMENTS_MAX: Final = 100_000
"""The maximum number of elements in an origin's document. A list of 10,000 parts has about 60,000."""
TEXT_CHARS_MAX: Final = 16 * 1024
"""The maximum length of a value in an origin's document. The parsers of numbers and dates are not linear."""
DEPTH_MAX: Final = 16
_CHECKSUMS: Final = frozenset(
    ("x-amz-trailer", *(f"x-amz-checksum-{name}" for name in ("crc32", "crc32c", "crc64nvme", "sha1", "sha256")))
)
_ROOT: Final = re.compile(rb"<(\w+)")


class OriginRequest(msgspec.Struct, frozen=True):
    """An S3 request to an origin, before it is addressed and signed.

    `key` is the object's key without the origin's prefix, or None for a request to the bucket. The names of `headers`
    are in lower case. A streamed `body` needs content-length among them.
    """

    method: str
    key: str | None = None
    query: Mapping[str, str] = {}
    headers: Mapping[str, str] = {}
    body: bytes | AsyncIterator[bytes] = b""
    operation: str = ""
    """The S3 operation, such as PutObject, if the cluster sends the request for its own purposes."""
    digests: Callable[[], Mapping[str, str]] | None = None
    """A function that returns the digests of the sent body, as the headers content-md5 and x-amz-checksum-*."""

    @property
    def is_relayed(self) -> bool:
        """Whether the request is sent in place of a client, who then gets the origin's error as it is."""
        return not self.operation

    @property
    def is_read(self) -> bool:
        """Whether the request is a GET or a HEAD, which has no effect and so may be repeated."""
        return self.method in ("GET", "HEAD")

    @property
    def reads_object(self) -> bool:
        """Whether the request is a GetObject or a HeadObject."""
        return self.is_read and self.key is not None and self.query.keys() <= {"versionId", "partNumber"}

    @property
    def creates_etag(self) -> bool:
        """Whether the request writes an object or a part, so that only a response with an ETag confirms it."""
        return self.method in ("PUT", "POST") and self.key is not None and (not self.query or "uploadId" in self.query)


def signed(
    request: OriginRequest, origin: Origin, key: AccessKey | None, now_ms: int, variant: Variant = STANDARD
) -> HttpRequest:
    """Return the HTTP request to send to an origin, signed with Signature Version 4 unless `key` is None."""
    location = origin.location
    url = bucket_url(location, variant) + ("/" if request.key is None else "/" + quote(location.prefix + request.key))
    if request.query:
        url += "?" + "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(request.query.items()))
    headers = {"host": split_url(url).netloc, PAYLOAD_HASH: "UNSIGNED-PAYLOAD", **request.headers}
    headers |= required_headers(request, location)
    if request.method == "PUT" and request.creates_etag and not _CHECKSUMS.isdisjoint(headers):
        headers.pop("content-md5", None)  # Some stores refuse a body with two digests.
    if origin.needs_bare_etags and not request.is_read and "if-match" in headers:
        headers["if-match"] = headers["if-match"].strip('"')
    if exchange_id := EXCHANGE.get():
        headers[HEADER] = quote(exchange_id)
    if isinstance(request.body, bytes) and PAYLOAD_HASH not in request.headers:
        headers[PAYLOAD_HASH] = hashlib.sha256(request.body).hexdigest()
    if isinstance(request.body, bytes) and request.method in ("PUT", "POST"):
        headers["content-length"] = str(len(request.body))
    unsigned = HttpRequest(request.method, url, headers, request.body, origin.connect_timeout_s, origin.read_timeout_s)
    return with_signature(unsigned, key, "s3", location.region, now_ms)


def with_signature(request: HttpRequest, key: AccessKey | None, service: str, region: str, now_ms: int) -> HttpRequest:
    """Return a request with Signature Version 4, or unchanged if `key` is None. It must have a PAYLOAD_HASH header."""
    if key is None:
        return request
    headers = {**request.headers, "x-amz-date": f"{datetime.fromtimestamp(now_ms // 1000, UTC):%Y%m%dT%H%M%SZ}"}
    headers |= {"x-amz-security-token": key.session_token} if key.session_token else {}
    covered = {name: value for name, value in headers.items() if name != ACCEPT_ENCODING}  # Gateways rewrite that one.
    headers["authorization"] = _authorization(request.method, request.url, covered, key, service, region)
    return msgspec.structs.replace(request, headers=headers)


def required_headers(request: OriginRequest, location: Location) -> dict[str, str]:
    """Return the headers that the origin's options add to a request.

    S3 accepts an encryption only with PutObject, CopyObject and CreateMultipartUpload. In shared mode, a client's own
    choice of encryption wins.
    """
    headers = {"x-amz-request-payer": "requester"} if location.requester_pays else {}
    begins_object = request.key is not None and (request.method, *request.query) in (("PUT",), ("POST", "uploads"))
    if begins_object and location.sse != "none" and not any(name.startswith(SSE) for name in request.headers):
        headers[SSE] = location.sse
        if location.sse_kms_key_id:
            headers[SSE_KEY_ID] = location.sse_kms_key_id
    return headers


def check_host(location: Location) -> None:
    """Raise InvalidArgument unless the URL of a location's bucket has a valid host name or IP address."""
    url = bucket_url(location)
    with suppress(ValueError):
        if ".[" not in url and (split_url(url).hostname or "").encode("idna"):
            return
    raise InvalidArgument(f"{url} has no valid host; check the endpoint, or use the addressing `path`")


def content_md5(body: bytes) -> dict[str, str]:
    """Return a body's Content-MD5 header. S3 requires it for most documents, and for all bodies with object lock."""
    return {"content-md5": b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()}


def parse(document: bytes) -> Element:
    """Parse an origin's XML document, and return its root element with the namespaces removed from all tags.

    Raises OriginUnavailable if `parse_xml` refuses the document, or if it has deeper nesting or longer values than
    any of S3.
    """
    try:
        root = parse_xml(document.strip(), ELEMENTS_MAX)
    except ValueError as error:
        raise OriginUnavailable(f"the origin's response is no valid XML: {error}") from None
    level = [root]
    for _ in range(DEPTH_MAX):
        level = [child for parent in level if len(parent) for child in parent]
    if level:
        raise OriginUnavailable("the origin's response is nested more deeply than any of S3")
    if max(map(len, map(str.strip, root.itertext())), default=0) > TEXT_CHARS_MAX:
        raise OriginUnavailable("the origin's response has a longer value than any of S3")
    return root


def root_of(document: bytes) -> str:
    """Return the name of the first element of an XML document, or "" if there is none."""
    return found[1].decode() if (found := _ROOT.search(document)) else ""


def text_of(name: str, document: bytes) -> str:
    """Return the text of the first XML element with this name, or "". The document may be truncated or invalid."""
    found = re.search(f"<{name}>([^<]{{1,2000}})</".encode(), document)
    return unescape(found[1].decode(errors="backslashreplace")) if found else ""


def _authorization(method: str, url: str, headers: Mapping[str, str], key: AccessKey, service: str, region: str) -> str:
    """Return the Authorization header for Signature Version 4, at the time in the header x-amz-date.

    botocore's steps are called one by one, because its `add_auth` would read the machine's clock.
    """
    from botocore.auth import S3SigV4Auth  # lazy import: it is slow, and a node may have no origin
    from botocore.awsrequest import AWSRequest
    from botocore.credentials import Credentials

    signer = S3SigV4Auth(Credentials(key.access_key_id, key.secret), service, region)
    request = AWSRequest(method, url, headers)
    request.context["timestamp"] = headers["x-amz-date"]
    signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
    names = signer.signed_headers(signer.headers_to_sign(request))
    return f"AWS4-HMAC-SHA256 Credential={signer.scope(request)}, SignedHeaders={names}, Signature={signature}"
