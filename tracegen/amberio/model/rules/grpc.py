"""The model's rules for the gRPC API (docs/use/clients.md#grpc).

Each call corresponds to an S3 request, so steps and responses use S3's names for parameters and fields.
"""

from typing import Any

from tracegen.amberio.model.request import INVALID, Request, rule
from tracegen.amberio.model.steps import Document, Step


@rule("grpc:CreateBucket")
def create_bucket(request: Request) -> Document:
    is_new = request["Bucket"] not in request.state.buckets
    _by_s3(request)
    return {"created": is_new or None}


@rule("grpc:DeleteBucket")
def delete_bucket(request: Request) -> Document:
    _by_s3(request)
    return {"deleted": True}


@rule("grpc:PutObject", "grpc:PutObjectStream", is_idempotent=True)
def put_object(request: Request) -> Document:
    request.check(request["Size"] is None, "400 IncompleteBody")
    request.check(request["Size"] is None, INVALID)
    size_bytes = len(bytes(request["Body"] or b""))
    return {**_by_s3(request), **request.given("Metadata"), "LastModified": request.now(), "Size": size_bytes or None}


@rule("grpc:GetObject", "grpc:GetObjectStream", "grpc:HeadObject")
def get_object(request: Request) -> Document:
    response = _by_s3(request)
    size_bytes = int(response.get("ContentRange", "").partition("/")[2] or response["ContentLength"])
    only_http = ("AcceptRanges", "HTTPStatus", "CacheControl", "Expires", "Content")
    kept = {name: value for name, value in response.items() if not name.startswith(only_http)}
    return kept | {"ContentType": response["ContentType"], "Size": size_bytes or None}


@rule("grpc:DeleteObject", is_idempotent=True)
def delete_object(request: Request) -> Document:
    bucket = request.state.buckets.get(request["Bucket"])
    found, response = bucket and bucket.find(request["Key"], request["VersionId"]), _by_s3(request)
    return {**response, "deleted": bool(found or response.get("DeleteMarker")) or None}


@rule("grpc:ListObjects")
def list_objects(request: Request) -> Document:
    page = request.inner("s3:ListObjectsV2", **{"MaxKeys": 1000, **request.step.parameters}).apply()
    objects = [_listed(request, entry) for entry in page["Contents"]]
    return {"objects": objects, "common_prefixes": [each["Prefix"] for each in page["CommonPrefixes"]]}


def _listed(request: Request, entry: Document) -> Document:
    listed = {name: entry[name] or None for name in ("Key", "ETag", "Size", "LastModified")}
    head = Request(
        request.state, Step(0, request.step.caller, "s3:HeadObject", Bucket=request["Bucket"], Key=entry["Key"])
    )
    if not request["Brief"] and (response := head.try_apply()):
        listed |= {name: response.get(name) for name in ("ContentType", "Metadata")}
    return listed


def _by_s3(request: Request) -> Any:
    return request.inner(f"s3:{request.step.name.removesuffix('Stream')}", **request.step.parameters).apply()
