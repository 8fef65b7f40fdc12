"""The client of S3, including the work that boto3 adds to the protocol, such as checksums and pagination."""

import base64
import json
import re
from contextlib import suppress
from email.utils import parsedate_to_datetime
from typing import Any, Final
from urllib.parse import quote, unquote_plus
from xml.etree import ElementTree

from tracegen.amberio.cluster.client.sender import PAGES_MAX, Unavailable
from tracegen.amberio.model.rules.versions import digest
from tracegen.amberio.model.steps import Document, Reply
from tracegen.amberio.sequences.clients import aws, forms
from tracegen.amberio.sequences.clients.sender import StepSender
from tracegen.amberio.sequences.features import DOMAIN
from tracegen.core.cluster import Response

_PAGED: Final = {
    "ListBuckets": ("MaxBuckets", {"ContinuationToken": "ContinuationToken"}),
    "ListObjects": ("MaxKeys", {"Marker": "NextMarker"}),
    "ListObjectsV2": ("MaxKeys", {"ContinuationToken": "NextContinuationToken"}),
    "ListObjectVersions": ("MaxKeys", {"KeyMarker": "NextKeyMarker", "VersionIdMarker": "NextVersionIdMarker"}),
    "ListMultipartUploads": ("MaxUploads", {"KeyMarker": "NextKeyMarker", "UploadIdMarker": "NextUploadIdMarker"}),
}
"""The paginated operations, each with the parameter for its page size and with its markers.

The markers map each parameter of the next request to the response field that supplies its value.
"""
_NOT_MODELLED: Final = ("RequestCharged", "TransitionDefaultMinimumObjectSize")
_TRANSIENT: Final = ("ServiceUnavailable", "SlowDown", "InsufficientStorage")
_ENCODED: Final = ("Key", "Prefix", "Delimiter", "Marker", "NextMarker", "KeyMarker", "NextKeyMarker", "StartAfter")


async def call(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Call the S3 operation `name` with boto3-style parameters, and return the decoded response or error.

    All pages of a list of buckets, objects, versions or uploads are fetched and merged.

    Raises:
        Unavailable: The node gave no definite response.
    """
    if name == "PostObject":
        return await _post(sender, parameters)
    if name not in _PAGED:
        return await _request(sender, name, parameters)
    (limit, markers), whole = _PAGED[name], dict[str, Any]()
    for _ in range(PAGES_MAX):
        if (reply := await _request(sender, name, parameters)).error:
            return reply
        page = _unquoted(reply.document) if "EncodingType" in parameters else reply.document
        if sum(len(each) for each in page.values() if isinstance(each, list)) > parameters.get(limit, 1000):
            return Reply(error=f"a page with more than {limit} entries")
        following = {marker: value for marker, field in markers.items() if (value := page.pop(field, None))}
        is_truncated = page.pop("IsTruncated", bool(following))
        summed = {field: each for field, each in page.items() if isinstance(each, list) or field == "KeyCount"}
        whole = (whole or page) | {
            field: whole[field] + each if field in whole else each for field, each in summed.items()
        }
        if not is_truncated:
            return Reply(whole)
        parameters = {field: each for field, each in parameters.items() if field not in markers}
        parameters |= following or {"Marker": page["Contents"][-1]["Key"]}
        await sender.pause_between_pages()
    return Reply(error=f"more than {PAGES_MAX} pages")


async def call_late(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Send an S3 request whose client has stopped waiting: ignore its outcome, and return an empty `Reply`."""
    with suppress(Unavailable):
        await _request(sender, name, parameters)
    return Reply()


def operation_model(name: str) -> Any:
    """Return botocore's `OperationModel` for the named operation of S3 or S3 Control."""
    return aws.service_model("s3control" if name.endswith("Resource") else "s3").operation_model(name)


async def _request(sender: StepSender, name: str, parameters: Document) -> Reply:
    operation = operation_model(name)
    extra = (sent := dict(completed(parameters))).pop("Extra", {})
    if "IfRange" in sent:  # boto3 lacks this header
        extra = {**extra, "if-range": sent.pop("IfRange")}
    method, target, headers, body = aws.encode(operation, sent)
    for field, value in extra.items():
        if field.startswith("?"):
            target += f"{'&' if '?' in target else '?'}{field[1:]}={quote(value, safe='')}"
        else:
            headers[field] = value
    if operation.http_checksum.get("requestChecksumRequired"):
        headers["content-md5"] = digest("MD5", body)
    if sender.via == "virtual-host" and (bucket := parameters.get("Bucket")):
        headers["host"], target = f"{bucket}.{DOMAIN}", "/" + target.removeprefix(f"/{bucket}").removeprefix("/")
    return decoded(sender, operation, await sender.send(method, target, headers, body))


async def _post(sender: StepSender, parameters: Document) -> Reply:
    operation = operation_model("PutObject")
    of_put = {name: value for name, value in completed(parameters).items() if name not in forms.OWN}
    response = await forms.post(sender, parameters, *aws.encode(operation, of_put)[2:])
    if response.status >= 400:
        return decoded(sender, operation, response)
    own = {"HTTPStatus": response.status, "Location": response.headers[b"location"].decode().partition("?")[0]}
    return Reply(decoded(sender, operation, Response(200, response.headers, b"")).document | own)


def decoded(sender: StepSender, operation: Any, response: Response) -> Reply:
    """Parse an S3 response into the form that the model predicts, dropping the fields that are not modelled.

    Raises:
        Unavailable: The response reports a transient conflict, or a transient error for a key of DeleteObjects.
    """
    reply = aws.decode(operation, response, sender.deployment)
    if reply.error in ("409 OperationAborted", "409 ConditionalRequestConflict"):
        raise Unavailable(reply.error, is_unknown=False)
    if reply.error:
        return reply
    document = reply.document
    if any(each["Code"] in _TRANSIENT for each in document.get("Errors", ())):
        raise Unavailable("some keys may not be deleted", is_unknown=True)
    for field in _NOT_MODELLED:
        document.pop(field, None)
    if operation.name == "GetBucketLocation":
        document["LocationConstraint"] = ElementTree.fromstring(response.body).text
    if "Policy" in document:
        document["Policy"] = json.loads(document["Policy"])
    if restore := re.fullmatch('ongoing-request="false", expiry-date="(.*)"', document.get("Restore", "")):
        document["Restore"] = sender.deployment.moment_of(parsedate_to_datetime(restore[1]))
    if expiry := re.fullmatch('expiry-date="(.*)", rule-id="(.*)"', document.get("Expiration", "")):
        document["Expiration"] = sender.deployment.moment_of(parsedate_to_datetime(expiry[1])), expiry[2]
    return reply


def completed(parameters: Document) -> Document:
    """Return S3 parameters as boto3 would complete them: with encoded copy source, SSE-C fields and checksum."""
    sent = dict(parameters)
    if source := sent.get("CopySource"):
        version = f"?versionId={source['VersionId']}" if "VersionId" in source else ""
        sent["CopySource"] = quote(f"{source['Bucket']}/{source['Key']}") + version
    for prefix in ("SSECustomer", "CopySourceSSECustomer"):
        if key := sent.get(f"{prefix}Key", "").encode():
            sent |= {
                f"{prefix}Algorithm": "AES256",
                f"{prefix}Key": base64.b64encode(key).decode(),
                f"{prefix}KeyMD5": digest("MD5", key),
            }
    if "Body" in sent and (algorithm := sent.get("ChecksumAlgorithm")):
        sent.setdefault(f"Checksum{algorithm}", digest(algorithm, sent["Body"]))
    return sent


def _unquoted(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: unquote_plus(each) if name in _ENCODED else _unquoted(each) for name, each in value.items()}
    return list(map(_unquoted, value)) if isinstance(value, list) else value
