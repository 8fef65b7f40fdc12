"""Turns a client's request into one to the origin, and the origin's response into ours.

Only inputs that the operation's row honours are passed on: the origin sees the operator's key, so it must not be asked
for anything that our access control has not seen.
"""

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Final
from xml.etree.ElementTree import Element, SubElement, tostring

from impl.access.names import action_on
from impl.api.http.exchange import HeaderPairs, Response
from impl.api.s3.cached import check_id
from impl.api.s3.call import S3Call, number_argument, owner_of, xml_response
from impl.api.s3.input_policy import EVERYWHERE
from impl.api.s3.object.objects import titled
from impl.api.s3.wire import acls, lock_headers, metadata, xml
from impl.api.s3.wire.chunked import stored_encoding
from impl.api.s3.wire.requests import PARTS_MAX
from impl.base.s3_errors import InvalidArgument, NotImplementedByS3
from impl.origin.definition.origin import UNPACKING, Origin
from impl.origin.remote.client.requests import parse
from impl.origin.remote.client.responses import OriginResponse
from impl.origin.remote.validation import valid_headers
from impl.origin.shared.misses import object_headers

_NOT_PASSED: Final = frozenset(
    {*EVERYWHERE, *acls.HEADERS, "content-length", "x-amz-source-expected-bucket-owner", "body"}
)
_OF_RESPONSES: Final = ("etag", "content-range", "x-amz-mp-parts-count", "x-amz-copy-source-version-id", "x-amz-abort-")
_NEEDS: Final = {
    metadata.TAGGING_COUNT: "s3:GetObjectTagging",
    lock_headers.MODE: "s3:GetObjectRetention",
    lock_headers.UNTIL: "s3:GetObjectRetention",
    lock_headers.HOLD: "s3:GetObjectLegalHold",
}
"""The permission that a client needs in order to see each of these response headers."""


def query_of(call: S3Call, sub_resource: str = "") -> dict[str, str]:
    """Return the query arguments to forward to the origin: those that the operation honours, and `sub_resource`.

    The `response-*` overrides are not forwarded.

    Raises:
        InvalidArgument: An id or a part number is invalid or missing, so that the origin might take the request for
            another operation.
    """
    query = {sub_resource: ""} if sub_resource else {}
    for name, value in call.arguments.items():
        if f"?{name}" in call.inputs.honoured and not name.startswith("response-"):
            query[name] = value
    for name in ("uploadId", "versionId"):
        if name in query:
            check_id(name, query[name])
    if "partNumber" in query:
        number_argument(call, "partNumber", 1, PARTS_MAX)
    elif "uploadId" in query and call.request.method == "PUT":
        raise InvalidArgument("This operation needs a partNumber.", ArgumentName="partNumber")
    return query


def headers_of(call: S3Call) -> dict[str, str]:
    """Return the headers to forward to the origin: user metadata, and those that the operation honours.

    ACLs and the headers about the body's length and digests are left out. A request to bypass governance-mode retention
    is forwarded only if the client is allowed to.
    """
    honoured = call.inputs.honoured
    passed = (name for name in call.headers if name in honoured or name.startswith("x-amz-meta-"))
    headers = as_text((name, call.headers[name]) for name in passed if name not in _NOT_PASSED)
    if encoding := stored_encoding(headers.pop("content-encoding", "")):
        headers["content-encoding"] = encoding
    headers.pop(lock_headers.BYPASS, None)
    if call.target.key is not None and call.bypasses_governance(call.key):
        headers[lock_headers.BYPASS], call.request.bypasses = "true", True
    return headers


def require_checked(origin: Origin, condition: str) -> None:
    """Raise NotImplementedByS3 if the origin is known to ignore a condition, such as "PutObject If-Match"."""
    if condition in origin.ignored_conditions:
        raise NotImplementedByS3(f"The bucket's origin would ignore the condition {condition}; nothing was done.")


def as_text(headers: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Convert header values from one character per byte to the text that the origin's transport sends as UTF-8.

    Raises:
        InvalidArgument: A header is not UTF-8, or asks the origin to unpack an archive, which could write other keys.
    """
    sent = {}
    for name, value in headers:
        try:
            sent[name] = metadata.http_value(name, value).encode("latin-1").decode()
        except UnicodeError:
            raise InvalidArgument(f"The header {name} is not valid UTF-8.", ArgumentName=name) from None
    if UNPACKING in sent:
        raise InvalidArgument(f"With {UNPACKING}, the origin could write other keys; upload the files one by one.")
    return sent


def shown(call: S3Call, headers: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return those of an object's headers that the client may see, with their names capitalized for a response.

    The tag count, the retention and the legal hold each need a permission.
    """
    version = call.arguments.get("versionId")
    return {
        titled(name): value
        for name, value in headers
        if name not in _NEEDS or call.may(action_on(_NEEDS[name], version), call.key, version)
    }


def response_headers(call: S3Call, headers: Mapping[str, str], *, of_content: bool = False) -> HeaderPairs:
    """Return those headers of an origin's response that are passed on to the client.

    Headers that the client lacks the permission to see are left out. Headers such as Content-Type are kept only if
    `of_content` is true, which means that the response's body is the object itself.
    """
    of_object = (pair for pair in object_headers(headers) if of_content or pair[0].startswith(("x-amz-", "last-")))
    others = valid_headers(pair for pair in headers.items() if pair[0].startswith(_OF_RESPONSES))
    return tuple(shown(call, (*of_object, *others)).items())


async def passed_on(call: S3Call, response: OriginResponse) -> Response:
    """Convert an origin's response, whose `document` has been read, to the response for the client.

    The response must concern one object, or the bucket's configuration. In an XML body, the origin's bucket, key,
    location and owner are replaced with those that the client knows. Raises the errors of `OriginResponse.parsed`.
    """
    headers = response_headers(call, response.headers)
    if not response.document.strip():
        return Response(response.status, headers)
    return xml_response(await response.parsed(partial(_translated, call)), headers, response.status)


def _translated(call: S3Call, document: bytes) -> bytes:
    root = parse(document)
    ours = {"Key": call.target.key, "Location": call.request.base_url + call.request.path}
    for child in root:
        child.text = ours.get(child.tag, child.text)
    return rendered(call, root)


def rendered(call: S3Call, root: Element) -> bytes:
    """Serialize an origin's XML document after changing its bucket name and owners, in place, to this cluster's."""
    for name in (*root.findall("Bucket"), *root.findall("Name")):
        name.text = call.bucket
    owner = owner_of(call.found.owner)
    for account in (*root.iter("Owner"), *root.iter("Initiator")):
        account.clear()
        SubElement(account, "ID").text, SubElement(account, "DisplayName").text = owner.id, owner.display_name
    root.set("xmlns", xml.NAMESPACE)
    document: bytes = tostring(root, "UTF-8", xml_declaration=True, short_empty_elements=False)
    return document.replace(b"\r", b"&#13;")
