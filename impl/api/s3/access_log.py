"""Pure functions that format a request as a line of an access log ("Amazon S3 server access log format")."""

import re
from datetime import UTC, datetime
from string import punctuation
from typing import Final, NamedTuple
from urllib.parse import quote, unquote_plus

from impl.access.names import canonical_user_id
from impl.api.http.exchange import Request, Response
from impl.api.s3.operations import OPERATIONS
from impl.services.rules.bucket import Bucket

FIELD_CHARS_MAX: Final = 4096
_SAFE: Final = punctuation.replace('"', "").replace("\\", "")
_SECRET: Final = re.compile("signature|security-token|customer-key$", re.IGNORECASE)
_OPERATIONS: Final = {
    row.metric: f"{'COPY' if 'Copy' in row.name else row.place[0]}.{row.place[2] or row.place[1]}".upper()
    for row in OPERATIONS
} | {
    "s3_upload_part": "PUT.PART",
    "s3_upload_part_copy": "COPY.PART",
    "s3_complete_multipart_upload": "POST.UPLOAD",
    "s3_abort_multipart_upload": "DELETE.UPLOAD",
    "s3_list_parts": "GET.UPLOAD",
    "s3_delete_objects": "POST.MULTI_OBJECT_DELETE",
    "s3_post_object": "POST.OBJECT",
}


class ServedRequest(NamedTuple):
    """A request, its response, and the milliseconds that passed until the response began."""

    request: Request
    response: Response
    took_ms: int


def record(bucket: Bucket, key: str | None, served: ServedRequest, now_ms: int, node_id: str) -> bytes:
    """Return the line of an S3 server access log for a served request, including its newline.

    Text from the client is escaped, so that it cannot forge fields or lines. Signatures, tokens and keys in the query
    are redacted, so that the line allows no replay. `key` is None if the request names no object.
    """
    request, response, took_ms = served
    query = "&".join(map(_redacted, request.query.split("&")))
    fields = (
        canonical_user_id(bucket.owner),
        bucket.name,
        f"[{datetime.fromtimestamp((now_ms - took_ms) // 1000, UTC):%d/%b/%Y:%H:%M:%S %z}]",
        _word(request.source_ip),
        canonical_user_id(request.account) if request.account else None,
        request.request_id,
        _operation(request),
        key and quote(key),
        _quoted(f"{request.method} {request.path}{'?' if query else ''}{query} HTTP/{request.version}"),
        response.status,
        request.error_code,
        None if request.method == "HEAD" else response.length,
        _word(_object_bytes(request, response)),
        str(took_ms),
        str(took_ms),
        _quoted(request.header(b"referer")),
        _quoted(request.header(b"user-agent")),
        dict(response.headers).get("x-amz-version-id"),
        node_id,
        *_signature(request),
        _word(request.header(b"host")),
        *(None, None, None),  # TLS version, access point, whether an ACL was needed
    )
    return " ".join(str(field or "-") for field in fields).encode() + b"\n"


def _operation(request: Request) -> str:
    if request.operation == "s3_website":
        return f"WEBSITE.{request.method}.OBJECT"
    return "REST." + _OPERATIONS.get(request.operation or "", f"{request.method}.UNKNOWN").replace("-", "_")


def _object_bytes(request: Request, response: Response) -> str | None:
    if request.operation in ("s3_put_object", "s3_upload_part"):
        return request.header(b"x-amz-decoded-content-length") or request.header(b"content-length")
    if request.operation in ("s3_get_object", "s3_head_object") and response.status < 300:
        return dict(response.headers).get("Content-Range", str(response.length)).rpartition("/")[2]
    return None


def _signature(request: Request) -> tuple[str | None, None, str | None]:
    """Return the log fields for a request's signature version, cipher suite (always None) and signature location."""
    header = request.header(b"authorization") or ""
    if header.startswith("AWS"):
        return "SigV4" if header.startswith("AWS4") else "SigV2", None, "AuthHeader"
    if "Signature=" in request.query:
        return "SigV4" if "X-Amz-Signature=" in request.query else "SigV2", None, "QueryString"
    return None, None, None


def _redacted(argument: str) -> str:
    name = argument.partition("=")[0]
    return f"{name}=XXXX" if _SECRET.search(unquote_plus(name)) else argument


def _word(text: str | None, also_safe: str = "") -> str:
    return quote((text or "-")[:FIELD_CHARS_MAX].encode("latin-1", "backslashreplace"), safe=_SAFE + also_safe)


def _quoted(text: str | None) -> str:
    return f'"{_word(text, " ")}"'
