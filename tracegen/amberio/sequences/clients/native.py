"""The client of the native API. It sends a step's invocation id as the write id, which makes retries idempotent."""

import json
from datetime import datetime
from email.utils import format_datetime, parsedate_to_datetime
from typing import Any, Final
from urllib.parse import quote, urlencode

from impl.config.recovery import IDS_PER_EPOCH
from tracegen.amberio.cluster.client.admin import json_reply
from tracegen.amberio.cluster.client.sender import PAGES_MAX
from tracegen.amberio.model.steps import Document, Reply
from tracegen.amberio.sequences.clients.sender import StepSender
from tracegen.core.cluster import Response

_ROUTES: Final = {
    **{f"{verb}Blob": (verb.upper(), "blobs/{Bucket}/{Key}") for verb in ("Put", "Get", "Head", "Delete")},
    **{f"{verb}Owner": (verb.upper(), "buckets/{Bucket}/owner") for verb in ("Put", "Get")},
    "ListBlobs": ("GET", "blobs"),
    "ListOwners": ("GET", "buckets"),
    "ListNodes": ("GET", "nodes"),
    "GetHealth": ("GET", "healthz"),
    "GetSlot": ("GET", "slots/resolve?path={Bucket}/{Key}"),
}
_ARGUMENTS: Final = {
    **{name: name.lower() for name in ("Versioned", "Start", "End", "Prefix", "Limit", "Exact", "Cursor")},
    **{"VersionId": "version", "IncludeDeleted": "include_deleted"},
}
_HEADERS: Final = {
    "ContentType": "content-type",
    "ContentMD5": "content-md5",
    "Range": "range",
    "IfRange": "if-range",
    "IfMatch": "if-match",
    "IfNoneMatch": "if-none-match",
    "IfModifiedSince": "if-modified-since",
    "IfUnmodifiedSince": "if-unmodified-since",
    "IfGeneration": "x-amberio-if-generation",
    "ExpectedBucketOwner": "x-amz-expected-bucket-owner",
}


async def call(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Call the native API's operation `name`, and return the decoded response, or the items of all pages of a list.

    Raises:
        Unavailable: The node gave no definite response.
    """
    items = []
    for _ in range(PAGES_MAX):
        response = await _request(sender, name, parameters)
        if name in ("GetBlob", "HeadBlob") and response.status < 300:
            return Reply(_blob(sender, response))
        if (reply := json_reply(response)).error:
            return reply
        bases = (0, sender.deployment.recoveries * IDS_PER_EPOCH)  # a logged bucket has none
        if "blob_id" in reply.document:
            number = int(reply.document["version"].partition(".")[0])
            if number - reply.document["generation"] not in bases:
                return Reply(error="a version id that does not begin with the generation that made it")
        if "items" not in reply.document:
            return Reply(reply.document | {"idempotent_replay": None})
        if len(reply.document["items"]) > parameters.get("Limit", 1000):
            return Reply(error="a page with more than Limit entries")
        for item in reply.document["items"]:
            time = item.get("updated_at")
            items.append(item | {"updated_at": time and sender.deployment.moment_of(datetime.fromisoformat(time))})
        if not reply.document["next_cursor"]:
            return Reply(items)
        parameters["Cursor"] = reply.document["next_cursor"]
        await sender.pause_between_pages()
    return Reply(error=f"more than {PAGES_MAX} pages")


async def _request(sender: StepSender, name: str, parameters: Document) -> Response:
    method, path = _ROUTES[name]
    path = path.format(Bucket=parameters.get("Bucket"), Key=quote(parameters.get("Key", "")))
    query = {argument: _text(parameters[each]) for each, argument in _ARGUMENTS.items() if each in parameters}
    headers = {header: _text(parameters[each]) for each, header in _HEADERS.items() if each in parameters}
    body = json.dumps({"owner": parameters["Owner"]}).encode() if name == "PutOwner" else parameters.get("Body", b"")
    target = f"/_/api/v1/{path}?{urlencode(query, quote_via=quote)}".removesuffix("?")
    return await sender.send(method, target, headers | {"x-amberio-write-id": sender.invocation_id}, body)


def _text(value: object) -> str:
    return (
        format_datetime(value, usegmt=True) if isinstance(value, datetime) else "true" if value is True else str(value)
    )


def _blob(sender: StepSender, response: Response) -> Document:
    headers = {name.decode(): value.decode() for name, value in response.headers.items()}
    return {
        **{name: headers.get(name) for name in ("etag", "content-type", "content-range")},
        **{name: headers.get(name) for name in ("x-amberio-version", "x-amberio-blob-id")},
        "last-modified": sender.deployment.moment_of(parsedate_to_datetime(headers["last-modified"])),
        "generation": int(headers["x-amberio-generation"]),
        "body": response.body,
    }
