"""POST Object: an upload from a browser form. `wire/forms.py` reads the form and checks its policy."""

from typing import Final
from urllib.parse import quote, urlunsplit

from impl.api.http.exchange import HeaderPairs, Response
from impl.api.s3 import versions
from impl.api.s3.call import S3Call, xml_response
from impl.api.s3.object import object_keys, objects, state_headers
from impl.api.s3.object.object_keys import encryption_headers
from impl.api.s3.wire import metadata
from impl.api.s3.wire.checksums import Algorithm, algorithm_named
from impl.api.s3.wire.responses import PostResponse
from impl.base.text_limits import split_url
from impl.protocol.operations import NO_CONDITION
from impl.services.objects.versions import id_of

_ALGORITHM: Final = "x-amz-checksum-algorithm"
_STATUSES: Final = {"200": 200, "201": 201}
_NO_CONTENT: Final = 204
_SEE_OTHER: Final = 303


async def post(call: S3Call) -> Response:
    """Serve PostObject: store the form's file, and respond with the status, document or redirect that it asks for."""
    body = call.body(algorithm_named(_ALGORITHM, call.headers.get(_ALGORITHM, Algorithm.CRC64NVME)))
    attributes = metadata.of_request(call.headers, call.acl)
    call = await object_keys.for_write(call)
    stored = await objects.store(call, body)
    attributes = (*attributes, *metadata.of_checksum(body.checksum))
    written = await objects.write(call, stored, metadata.content_type(call.headers), attributes, NO_CONDITION)
    about = versions.headers_of_write(call.found, id_of(written), written.generation) + encryption_headers(
        call, call.data_key
    )
    about += state_headers.of_write(call, stored.size_bytes, attributes)
    return response(call, written.etag or "", about + metadata.of_checksum(body.checksum))


def response(call: S3Call, etag: str, about: HeaderPairs) -> Response:
    """Return the response to a successful form upload, including the additional headers in `about`.

    A valid `success_action_redirect` in the form gives a 303 redirect. Otherwise `success_action_status` selects 200,
    or 201 with an XML document. The default is 204.
    """
    assert call.form is not None
    fields = call.form.form.fields
    quoted = ("ETag", f'"{etag}"')
    if (elsewhere := _redirect(call, fields.get("success_action_redirect") or fields.get("redirect", ""), etag)) != "":
        return Response(_SEE_OTHER, (quoted, ("Location", elsewhere), *about))
    location = call.request.base_url + _path(call)
    headers = (quoted, ("Location", location), *about)
    status = _STATUSES.get(fields.get("success_action_status", ""), _NO_CONTENT)
    if status != 201:
        return Response(status, headers)
    return xml_response(PostResponse(location, call.bucket, call.key, etag), headers, status)


def _path(call: S3Call) -> str:
    """Return the URL path of the new object on the requested host, which may be the bucket's own host."""
    encoded = quote(call.key, safe="/~")
    start = call.request.path.rstrip("/")
    return f"{start}/{encoded}"


def _redirect(call: S3Call, url: str, etag: str) -> str:
    """Return `url` with the bucket, key and etag added to its query, or "" for an invalid URL, which S3 ignores."""
    try:
        parts = split_url(url)
    except ValueError:
        return ""
    if parts.scheme not in ("http", "https") or not parts.netloc or not (url.isascii() and url.isprintable()):
        return ""
    result = f"bucket={call.bucket}&key={quote(call.key, safe='')}&etag={quote(chr(34) + etag + chr(34))}"
    return urlunsplit(parts._replace(query=f"{parts.query}&{result}" if parts.query else result))
