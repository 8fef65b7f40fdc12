"""Finds the data key for an S3 request, from its headers, its bucket's default, and the object's envelope.

The functions that do so raise the errors of `sse` and `Encryption`.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from impl.api.http.exchange import HeaderPairs
from impl.api.s3.call import S3Call
from impl.api.s3.wire import sse
from impl.base.model import ENVELOPE, STORED_BYTES, Attributes, Head, Stored
from impl.base.s3_errors import AccessDenied, InvalidArgument, InvalidRequest
from impl.base.summary import CHECKSUM_START
from impl.services.encryption.envelope import DataKey, Method, envelope_of
from impl.services.encryption.service import WHOLE, default_of
from impl.services.encryption.streams import Content
from impl.services.rules.bucket import EncryptionRule


async def for_write(call: S3Call, source: Content | None = None) -> S3Call:
    """Return the call with a new `data_key` if the object that it writes is to be encrypted, and otherwise unchanged.

    The request's headers choose the encryption, or else the bucket's default, or else the `source` of a copy. A copy
    of an SSE-C object then gets SSE-S3, as in S3, because the client has given no key for it.

    Raises:
        InvalidArgument: The encryption headers are invalid.
        AccessDenied: The request uses SSE-C, and the bucket blocks that.
    """
    rule = call.found.documents.encryption
    inherited = source.key.envelope.method if source is not None and source.key is not None else None
    if rule is None and inherited is None and call.headers.keys().isdisjoint(sse.OF_WRITES):
        return call
    if inherited is not None and inherited.mode == "customer":
        inherited = Method("AES256")
    if (method := sse.method(call.headers, default_of(call.found)) or inherited) is None:
        return call
    if method.mode == "customer" and "SSE-C" in (rule or EncryptionRule()).blocked:
        raise AccessDenied("This bucket has blocked upload requests that specify SSE-C.")
    key = await call.buckets.encryption.new_key(call.path, method, given_key(call, sse.CUSTOMER), call.found)
    return replace(call, data_key=key)


async def for_part(call: S3Call, upload: Head) -> S3Call:
    """Return the call with `data_key` set to the key of its multipart upload, or to None if that is unencrypted.

    Raises InvalidArgument or InvalidRequest if the request's encryption headers disagree with the upload.
    """
    if not call.headers.keys().isdisjoint(sse.MANAGED):
        envelope = envelope_of(upload.attributes)
        sse.check_repeated(call.headers, None if envelope is None else envelope.method)
    try:
        return replace(call, data_key=await of(call, upload))
    except AccessDenied:
        raise InvalidRequest("The provided encryption parameters did not match the ones used originally.") from None


async def check_if_given(call: S3Call, upload: Head) -> None:
    """Raise InvalidArgument or InvalidRequest if the call has encryption headers that disagree with its upload.

    This is for operations that need no key themselves, such as ListParts.
    """
    if not call.headers.keys().isdisjoint(sse.OF_WRITES):
        await for_part(call, upload)


async def of(call: S3Call, head: Head, *, source_path: str = "") -> DataKey | None:
    """Return the decrypted data key of a version or an upload, or None if it is not encrypted.

    `head` belongs to the call's own object or, if `source_path` is given, to the source of a copy, whose SSE-C key is
    in other headers. The errors of `Encryption.open` are passed on.

    Raises:
        InvalidRequest: The client sent a key, but the object does not use SSE-C.
    """
    path, names = (source_path, sse.SOURCE) if source_path else (call.path, sse.CUSTOMER)
    envelope, customer_key = envelope_of(head.attributes), given_key(call, names)
    if customer_key is not None and (envelope is None or envelope.method.mode != "customer"):
        raise InvalidRequest("The encryption parameters are not applicable to this object.")
    if envelope is None:
        return None
    bucket = call.source.bucket if source_path and call.source is not None else call.found
    return await call.buckets.encryption.open(path, envelope, customer_key, bucket)


def etag_of(call: S3Call, md5: str) -> str:
    """Return the ETag for a body or part that the call writes: its hex MD5, unless the data key derives another."""
    return call.data_key.etag(md5) if call.data_key else md5


async def enveloped(call: S3Call, key: DataKey, stored: Stored, attributes: Attributes) -> tuple[Stored, Attributes]:
    """Return a stored body and its attributes in the form that the head of an encrypted version holds.

    The attributes gain the envelope, which holds the encrypted data key. If the key hides digests, the checksums move
    into the envelope, and the ETag is replaced.
    """
    private = tuple(pair for pair in attributes if key.hides_digests and pair[0].startswith(CHECKSUM_START))
    envelope = replace(key.envelope, private=key.hidden(private))
    sealed = await call.buckets.encryption.attributes(envelope, [(WHOLE, stored.size_bytes)])
    public = (pair for pair in attributes if pair not in private)
    return replace(stored, etag=key.etag(stored.etag)), (*public, *sealed)


async def completed(call: S3Call, attributes: Attributes, parts: Iterable[tuple[int, int]]) -> Attributes:
    """Return an upload's attributes with the encryption envelope updated for the completed object.

    `parts` has pairs of (part number, size in bytes). The attributes of an unencrypted upload are returned unchanged.
    """
    if (envelope := envelope_of(attributes)) is None:
        return attributes
    others = (pair for pair in attributes if pair[0] not in (ENVELOPE, STORED_BYTES))
    return (*others, *await call.buckets.encryption.attributes(envelope, parts))


def given_key(call: S3Call, names: tuple[str, ...]) -> bytes | None:
    """Return the client's SSE-C key from the headers `names`, or None if the request has none of them.

    Raises:
        InvalidArgument: The headers are invalid, or the key came without TLS and the settings do not allow that.
    """
    key = sse.customer_key(call.headers, names)
    if key is not None and not (call.request.is_tls or call.backend.settings.customer_keys_without_tls):
        raise InvalidArgument(
            "Requests specifying Server Side Encryption with Customer provided keys must be made over a secure "
            "connection.",
            ArgumentName=sse.MODE,
        )
    return key


def revealed(head: Head, key: DataKey | None) -> Head:
    """Return the head with the attributes that encryption hides, such as checksums, decrypted and added.

    If `key` is None, the head is returned unchanged.
    """
    return head if key is None else replace(head, attributes=(*head.attributes, *key.private()))


def encryption_headers(call: S3Call, key: DataKey | None) -> HeaderPairs:
    """Return the response headers that describe the encryption of an object with this data key, if it has one."""
    return () if key is None else sse.response_headers(key.envelope.method, call.headers)


def headers_of_envelope(call: S3Call, attributes: Attributes) -> HeaderPairs:
    """Return the response headers that describe an object's encryption, if any, without decrypting its key."""
    envelope = envelope_of(attributes)
    return () if envelope is None else sse.response_headers(envelope.method, call.headers)


def covering_encryption(call: S3Call, write_id: str | None) -> str | None:
    """Return a write id that also depends on the request's encryption headers, or None if `write_id` is None.

    A request with another key or mode then does not count as a retry of this one.
    """
    requested = [call.headers.get(name) for name in sse.OF_WRITES]
    return call.write_id(write_id, requested) if write_id is not None and any(requested) else write_id
