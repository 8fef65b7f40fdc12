"""Turns a client's request into one to the origin, and the origin's response into ours.

Only inputs that the operation's row honours are passed on: the origin sees the operator's key, so it must not be asked
for anything that our access control has not seen.
"""

from collections.abc import Iterable, Mapping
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
from impl.origin.client.requests import parse
from impl.origin.client.responses import OriginResponse
from impl.origin.definition import UNPACKING, Origin
from impl.origin.shared.misses import object_headers
from impl.origin.validation import valid_headers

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
"""Headers that only those see who have a permission."""


def query_of(call: S3Call, sub_resource: str = "") -> dict[str, str]:
    """The arguments to pass on. Raises InvalidArgument for those that an origin might take for another operation."""
    honoured = (name for name in call.arguments if f"?{name}" in call.inputs.honoured)
    query = {name: call.arguments[name] for name in honoured if not name.startswith("response-")}
    for name in ("uploadId", "versionId"):
        check_id(name, query.get(name))
    if "partNumber" in query:
        number_argument(call, "partNumber", 1, PARTS_MAX)
    elif "uploadId" in query and call.request.method == "PUT":
        raise InvalidArgument("This operation needs a partNumber.", ArgumentName="partNumber")
    return ({sub_resource: ""} if sub_resource else {}) | query


def headers_of(call: S3Call) -> dict[str, str]:
    """The headers to pass on, except those about the body's length and digests."""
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
    """Raises NotImplementedByS3 if this is among the origin's `ignored_conditions`."""
    if condition in origin.ignored_conditions:
        raise NotImplementedByS3(f"The bucket's origin would ignore the condition {condition}; nothing was done.")


def as_text(headers: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Headers with one character for each byte, as the transport takes them: it sends UTF-8. Raises InvalidArgument."""
    sent = {
        name: metadata.http_value(name, value).encode("latin-1").decode(errors="replace") for name, value in headers
    }
    if UNPACKING in sent:
        raise InvalidArgument(f"With {UNPACKING}, the origin could write other keys; upload the files one by one.")
    return sent


def shown(call: S3Call, headers: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Those of an object's headers that the client may see."""
    version = call.arguments.get("versionId")
    return {
        titled(name): value
        for name, value in headers
        if name not in _NEEDS or call.may(action_on(_NEEDS[name], version), call.key, version)
    }


def response_headers(call: S3Call, headers: Mapping[str, str], *, of_content: bool = False) -> HeaderPairs:
    """The same for a response that is passed on. Unless it is `of_content`, its body is not that of the object."""
    of_object = (pair for pair in object_headers(headers) if of_content or pair[0].startswith(("x-amz-", "last-")))
    others = valid_headers(pair for pair in headers.items() if pair[0].startswith(_OF_RESPONSES))
    return tuple(shown(call, (*of_object, *others)).items())


def passed_on(call: S3Call, result: tuple[OriginResponse, bytes]) -> Response:
    """The origin's response about one object, or about the bucket's configuration."""
    response, document = result
    headers = response_headers(call, response.headers)
    if not document.strip():
        return Response(response.status, headers)
    root = parse(document)
    ours = {"Key": call.target.key, "Location": call.request.base_url + call.request.path}
    for child in root:
        child.text = ours.get(child.tag, child.text)
    return xml_response(rendered(call, root), headers, response.status)


def rendered(call: S3Call, root: Element) -> bytes:
    """A document of the origin, with our names for the bucket and its owner."""
    for name in (*root.findall("Bucket"), *root.findall("Name")):
        name.text = call.bucket
    owner = owner_of(call.found.owner)
    for account in (*root.iter("Owner"), *root.iter("Initiator")):
        account.clear()
        SubElement(account, "ID").text, SubElement(account, "DisplayName").text = owner.id, owner.display_name
    root.set("xmlns", xml.NAMESPACE)
    document: bytes = tostring(root, "UTF-8", xml_declaration=True, short_empty_elements=False)
    return document.replace(b"\r", b"&#13;")
