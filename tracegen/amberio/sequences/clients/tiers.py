"""The clients of the shipping index and of conflicts, of S3 at a sequence number of the log, and of an origin."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote

from tracegen.amberio.cluster.client.admin import json_reply
from tracegen.amberio.cluster.client.sender import PAGES_MAX
from tracegen.amberio.model.request import is_read
from tracegen.amberio.model.rules.uploads import split
from tracegen.amberio.model.steps import Document, Reply
from tracegen.amberio.sequences.clients import s3
from tracegen.amberio.sequences.clients.sender import StepSender
from tracegen.core.cluster import Response

INDEX: Final = "/_/api/v1/archive/index"
_DECISIONS: Final = {"KeepOurs": "keep-ours", "TakeTheirs": "take-theirs"}
EVICTING_S: Final = 3.0
"""The pause after another writer's change at an origin.

By its end, the cluster has usually evicted a register that was imported, or confirmed just before the change.
"""
_LABEL: Final = ("cluster", "generation", "ship", "etag", "write", "key")
_DIGESTS: Final = ("md5", "sha256")
"""The digests among the `amberio-*` metadata by which the cluster knows its own objects. Large ones have none."""


async def call_archive(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Resolve a conflict with an origin, or list the shipping index, and return the decoded response.

    The response to ListIndex is the items of all pages, except deletions.
    """
    path = quote(f"{parameters['Bucket']}/{parameters['Key']}", "") if "Bucket" in parameters else ""
    if name in _DECISIONS:
        target = f"/_admin/v1/origins/quarantine?path={path}&decision={_DECISIONS[name]}"
        return json_reply(await sender.send("POST", target, {}))
    items, cursor, target = [], "", f"{INDEX}?prefix={path}&limit={parameters['limit']}"
    for _ in range(PAGES_MAX):
        if (reply := json_reply(await sender.send("GET", target + (cursor and f"&cursor={quote(cursor)}"), {}))).error:
            return reply
        items += [each for each in reply.document["items"] if not each["deleted"]]
        if not (cursor := reply.document["next_cursor"]):
            return Reply(items)
    return Reply(error=f"more than {PAGES_MAX} pages")


async def call_past(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Send an S3 read for a past state of a logged bucket, at the log sequence number in the parameter `at`."""
    return await s3.call(_SenderAt(**vars(sender), seq=str(parameters.pop("at"))), name, parameters)


async def call_origin(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Send an S3 request directly to an origin, bypassing the cluster, and return the decoded response.

    The parameter `Bucket` is a URL such as "s3://sites/prefix/", whose prefix is put before `Key`. A PutObject with the
    parameter `part_starts` is sent as a multipart upload, whose parts begin at those offsets.
    """
    if "part_starts" in parameters:
        return await _put_in_parts(sender, parameters)
    reply = await s3.call(_OriginSender(**vars(sender) | {"key": None}), name, _located(parameters))
    if "Key" in (reply.document or ()):
        reply.document.update(Bucket=parameters["Bucket"], Key=parameters["Key"])
    return reply


def _located(named: Document) -> dict[str, Any]:
    """Return parameters whose `Bucket` is a URL with the bucket and key that the origin knows."""
    bucket, _, prefix = named["Bucket"].removeprefix("s3://").partition("/")
    key = {"Key": prefix + named["Key"]} if "Key" in named else {}
    source = {"CopySource": _located(named["CopySource"])} if "CopySource" in named else {}
    return {**named, "Bucket": bucket, **key, **source}


async def _put_in_parts(sender: StepSender, put: dict[str, Any]) -> Reply:
    bodies, parts = split(put.pop("Body"), put.pop("part_starts")), []
    created = (await call_origin(sender, "CreateMultipartUpload", put)).document
    named = {field: created[field] for field in ("Bucket", "Key", "UploadId")}
    for number, body in enumerate(bodies, 1):
        reply = await call_origin(sender, "UploadPart", named | {"PartNumber": number, "Body": body})
        parts.append({"PartNumber": number, "ETag": reply.document["ETag"]})
    return await call_origin(sender, "CompleteMultipartUpload", named | {"MultipartUpload": {"Parts": parts}})


async def call_exclusive_origin(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Send an S3 request directly to the exclusive origin in the parameter `url`, and return the decoded response.

    The cluster labels its own objects with `amberio-*` metadata, which is removed from the response. A PUT with the
    parameter `label_of` copies the label of that key. After a write, the function waits for `EVICTING_S`.
    """
    parameters["Bucket"] = parameters.pop("url")
    copied = {f"amberio-{each}" for each in _LABEL + (_DIGESTS if parameters.pop("with_digests", False) else ())}
    if key := parameters.pop("label_of", None):
        found = (await call_origin(sender, "HeadObject", {"Bucket": parameters["Bucket"], "Key": key})).document or {}
        label = {field: value for field, value in found.get("Metadata", {}).items() if field in copied}
        if "amberio-md5" not in label and found.get("ContentLength") == len(parameters["Body"]):
            label.pop("amberio-sha256", None)  # nothing could tell this object from a corrupt copy, which is refused
        parameters["Metadata"] = parameters.get("Metadata", {}) | label
    reply = await call_origin(sender, name, parameters)
    await asyncio.sleep(0 if is_read(name) else EVICTING_S)
    if reply.document and (metadata := reply.document.get("Metadata")):
        reply.document["Metadata"] = {
            field: each for field, each in metadata.items() if not field.startswith("amberio-")
        }
    return reply


class _OriginSender(StepSender):
    async def send_unsigned(self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"") -> Response:
        return await self.deployment.send_to_origin(method, target, headers, body)


@dataclass(kw_only=True)
class _SenderAt(StepSender):
    seq: str

    async def send(self, method: str, target: str, headers: Mapping[str, str], *more: Any, **named: Any) -> Response:
        return await super().send(method, target, {**headers, "x-amberio-at-seq": self.seq}, *more, **named)
