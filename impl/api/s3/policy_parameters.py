"""Pure functions that turn the parameters of an S3 request into the condition keys that policies can test.

A key gets a value only from an input that the operation honours. Otherwise a client could satisfy a condition by adding
a parameter that has no effect.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

import msgspec

from impl.access.condition_keys import COPY_SOURCE, FROM_UPLOAD, KEYS
from impl.access.policy_conditions import CREATES_OBJECT, Context, of_requested_tags
from impl.api.s3.wire import metadata
from impl.api.s3.wire.names import copy_source
from impl.base.model import Attributes
from impl.services.rules.bucket import Tag

UPLOAD_ATTRIBUTE: Final = "upload-conditions"
"""The name of the attribute in which a multipart upload stores the condition keys of its first request, as JSON."""
_KEY_OF: Final = {key.parameter: key.name.lower() for key in KEYS if key.parameter}
_DIRECTIVE: Final = "s3:x-amz-metadata-directive"
_CREATE_NO_OBJECT: Final = frozenset({"CreateMultipartUpload", "UploadPart", "UploadPartCopy"})


def of_request(
    operation: str, honoured: Collection[str], headers: Mapping[str, str], arguments: Mapping[str, str]
) -> Context:
    """Return the policy condition keys that a request's headers and query arguments set, with their values.

    Only the inputs named in `honoured` count, and values are normalised as the operation interprets them. A malformed
    x-amz-copy-source raises the errors of `copy_source`.
    """
    values = of_headers(headers, honoured)
    for name, value in arguments.items():
        if (parameter := f"?{name}") in _KEY_OF and parameter in honoured:
            values[_KEY_OF[parameter]] = value
    if COPY_SOURCE in values:
        source = copy_source(values[COPY_SOURCE])
        values[COPY_SOURCE] = f"{source.bucket}/{source.key}"
    if _DIRECTIVE in values:
        values[_DIRECTIVE] = values[_DIRECTIVE].upper()
    if operation in _CREATE_NO_OBJECT:
        values[CREATES_OBJECT] = "false"
    return values


def of_headers(headers: Mapping[str, str], honoured: Collection[str]) -> dict[str, str]:
    """Return the policy condition keys set by the headers named in `honoured`. An empty header sets no key."""
    return {_KEY_OF[name]: value for name, value in headers.items() if name in _KEY_OF and name in honoured and value}


def of_object_tags(tags: Iterable[Tag]) -> Context:
    """Return the condition keys s3:RequestObjectTag/* and s3:RequestObjectTagKeys for an object's new tags."""
    return of_requested_tags({tag.key: tag.value for tag in tags}, "s3:requestobjecttag/", "s3:requestobjecttagkeys")


def of_bucket_tags(tags: Iterable[Tag]) -> Context:
    """Return the condition keys aws:RequestTag/* and aws:TagKeys for a bucket's new tags."""
    return of_requested_tags({tag.key: tag.value for tag in tags})


def upload_attributes(parameters: Context) -> Attributes:
    """Return the attributes in which a new multipart upload stores the condition keys for its later requests."""
    inherited = {key: value for key, value in parameters.items() if key in FROM_UPLOAD}
    return ((UPLOAD_ATTRIBUTE, msgspec.json.encode(inherited).decode()),) if inherited else ()


def of_upload(attributes: Attributes) -> Context:
    """Return the policy condition keys that a request inherits from the multipart upload with these attributes.

    The inherited values replace those of the request itself.
    """
    stored = msgspec.json.decode(dict(attributes).get(UPLOAD_ATTRIBUTE, "{}"), type=dict[str, str])
    return {**dict.fromkeys(FROM_UPLOAD, ()), **stored, **of_object_tags(metadata.tags_of(attributes))}
