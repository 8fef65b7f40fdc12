"""The parameters of an S3 operation as condition keys. Pure.

A key gets a value only from an input that the operation's row honours. Otherwise a client could satisfy a condition by
adding a parameter that has no effect.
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
"""The attribute of a multipart upload with the headers of its first request, by condition key, as JSON."""
_KEY_OF: Final = {key.parameter: key.name.lower() for key in KEYS if key.parameter}
_DIRECTIVE: Final = "s3:x-amz-metadata-directive"
_CREATE_NO_OBJECT: Final = frozenset({"CreateMultipartUpload", "UploadPart", "UploadPartCopy"})


def of_request(
    operation: str, honoured: Collection[str], headers: Mapping[str, str], arguments: Mapping[str, str]
) -> Context:
    """The keys from the `honoured` headers and arguments, as the operation interprets them.

    Raises the errors of `copy_source`.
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
    """The keys from the `honoured` headers. An empty header asks for nothing, so it sets no key."""
    return {_KEY_OF[name]: value for name, value in headers.items() if name in _KEY_OF and name in honoured and value}


def of_object_tags(tags: Iterable[Tag]) -> Context:
    """The keys for the tags that an object gets."""
    return of_requested_tags({tag.key: tag.value for tag in tags}, "s3:requestobjecttag/", "s3:requestobjecttagkeys")


def of_bucket_tags(tags: Iterable[Tag]) -> Context:
    """The keys for the tags that a bucket gets."""
    return of_requested_tags({tag.key: tag.value for tag in tags})


def upload_attributes(parameters: Context) -> Attributes:
    """What a new multipart upload stores of its parameters, for `of_upload`."""
    inherited = {key: value for key, value in parameters.items() if key in FROM_UPLOAD}
    return ((UPLOAD_ATTRIBUTE, msgspec.json.encode(inherited).decode()),) if inherited else ()


def of_upload(attributes: Attributes) -> Context:
    """The keys that a request inherits from the upload with these attributes. They replace the request's own."""
    stored = msgspec.json.decode(dict(attributes).get(UPLOAD_ATTRIBUTE, "{}"), type=dict[str, str])
    return {**dict.fromkeys(FROM_UPLOAD, ()), **stored, **of_object_tags(metadata.tags_of(attributes))}
