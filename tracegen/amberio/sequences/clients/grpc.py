"""The client of the gRPC API.

Parameters without a message field are sent as metadata, named like S3's headers. Trailers are read as S3's headers.
"""

from datetime import UTC, datetime
from typing import Any, Final

from google.protobuf.message_factory import GetMessageClass

from impl.components.grpc.schema import object_store
from tracegen.amberio.cluster.client.sender import PAGES_MAX, Unavailable
from tracegen.amberio.model.steps import Document, Reply
from tracegen.amberio.sequences.clients import aws, s3
from tracegen.amberio.sequences.clients.sender import StepSender
from tracegen.core.cluster import Response
from tracegen.core.errors import Lost, NotSent

PIECE_BYTES: Final = 50_000
_FIELDS: Final = {
    **{"Body": "data", "ContentType": "content_type", "Metadata": "metadata", "Size": "size", "ETag": "etag"},
    **{"IfMatch": "if_match", "IfNoneMatch": "if_none_match", "VersionId": "version_id", "Brief": "brief"},
    **{"Prefix": "prefix", "Delimiter": "delimiter", "StartAfter": "start_after", "MaxKeys": "limit"},
}
_NAMES: Final = {field: name for name, field in _FIELDS.items()} | {"key": "Key", "delete_marker": "DeleteMarker"}
_STATUSES: Final = {
    **{"INVALID_ARGUMENT": 400, "UNAUTHENTICATED": 403, "PERMISSION_DENIED": 403, "NOT_FOUND": 404},
    **{"ALREADY_EXISTS": 409, "FAILED_PRECONDITION": 412, "OUT_OF_RANGE": 416, "UNIMPLEMENTED": 501},
    **{"FAILED_PRECONDITION BucketNotEmpty": 409, "FAILED_PRECONDITION MethodNotAllowed": 405},
    **{"PERMISSION_DENIED ExpiredToken": 400, "PERMISSION_DENIED InvalidToken": 400},
    **{"RESOURCE_EXHAUSTED QuotaExceeded": 403, "RESOURCE_EXHAUSTED EntityTooLarge": 400},
    **{"RESOURCE_EXHAUSTED": 503, "UNAVAILABLE": 503, "ABORTED InvalidBucketState": 409},
}
"""The HTTP status that corresponds to a gRPC status, or to a gRPC status followed by an S3 error code."""


async def call(sender: StepSender, name: str, parameters: dict[str, Any]) -> Reply:
    """Call the gRPC method `name` with S3-style parameters, and return the response with S3's field names.

    All messages of a stream and all pages of a list are merged. Errors are converted to the form "404 NoSuchKey".

    Raises:
        Unavailable: The call got no response, or a transient error.
    """
    method, operation = object_store().methods_by_name[name], s3.operation_model(name.removesuffix("Stream"))
    others = {each: value for each, value in s3.completed(parameters).items() if each not in _FIELDS}
    metadata = aws.encode(operation, others)[2] | sender.plain_credentials()
    sent = [GetMessageClass(method.input_type)(**each) for each in _messages(sender, name, parameters)]
    whole, body = GetMessageClass(method.output_type)(), b""
    for _ in range(PAGES_MAX):
        try:
            result = await sender.deployment.call_grpc(
                sender.node, name, metadata, [each.SerializeToString() for each in sent]
            )
        except (Lost, NotSent) as error:
            raise Unavailable(str(error), is_unknown=isinstance(error, Lost)) from None
        if result.status != "OK":
            code = result.trailers["x-amberio-code"]
            if (status := _STATUSES.get(f"{result.status} {code}") or _STATUSES.get(result.status)) == 503:
                raise Unavailable(code, is_unknown=result.trailers.get("x-amberio-outcome") == "unknown")
            return Reply(error=f"{status or result.status} {code}")
        for message in map(whole.FromString, result.messages):
            whole.MergeFrom(message)
            body += getattr(message, "data", b"")
        if name != "ListObjects" or not message.next_page_token:
            break
        sent[0].page_token = message.next_page_token
        await sender.pause_between_pages()
    trailers = Response(200, {each.encode(): value.encode() for each, value in result.trailers.items()}, b"")
    document = s3.decoded(sender, operation, trailers).document | _document(sender, whole) | {"Body": body}
    return Reply(error="304") if "not_modified" in document else Reply(document)


def _messages(sender: StepSender, name: str, parameters: Document) -> list[Document]:
    fields = {field: parameters[each] for each, field in _FIELDS.items() if each in parameters}
    if "Key" not in parameters:
        return [fields | {"bucket": parameters["Bucket"] if name == "ListObjects" else {"name": parameters["Bucket"]}}]
    fields["object"] = {"bucket": parameters["Bucket"], "key": parameters["Key"]}
    if "Range" in parameters:
        first, last = parameters["Range"].removeprefix("bytes=").split("-")
        fields |= {"offset": int(first), "length": int(last) + 1 - int(first) if last else 0}
    if name.startswith(("Put", "Delete")):
        fields["write_id"] = sender.invocation_id
    if name != "PutObjectStream":
        return [fields]
    body = fields.pop("data", b"")
    return [
        {"size": len(body), **fields},
        *({"data": body[at : at + PIECE_BYTES]} for at in range(0, len(body), PIECE_BYTES)),
    ]


def _document(sender: StepSender, message: Any) -> Document:
    document: dict[str, Any] = {}
    for field, value in message.ListFields():
        match field.name:
            case "last_modified":
                document["LastModified"] = sender.deployment.moment_of(datetime.fromtimestamp(value.seconds, UTC))
            case "objects":
                document["objects"] = [_document(sender, each) for each in value]
            case name if name not in ("generation", "next_page_token"):
                document[_NAMES.get(name, name)] = (
                    f'"{value}"' if name == "etag" else dict(value) if name == "metadata" else value
                )
    return document
