"""Envelope encryption: each version has a random data key, which a master key, Vault, or the client's key wraps."""

import hashlib
import re
from collections.abc import Iterable
from functools import partial
from typing import Final

from cryptography.hazmat.primitives.keywrap import InvalidUnwrap, aes_key_unwrap, aes_key_wrap
from msgspec.structs import replace

from impl.base.environment import Random
from impl.base.errors import KeyUnavailable, NoSuchMasterKey
from impl.base.model import Attributes, Head, Stored
from impl.base.s3_errors import AccessDenied, InvalidRequest
from impl.config.storage import DEFAULT_KEY, KEY_NAME
from impl.keys.cluster_keys import ClusterKeys
from impl.keys.master import SEALED
from impl.keys.vault import Vault
from impl.node.interface import BodySource, ObjectNode, StoreBody
from impl.services.encryption.envelope import DataKey, Envelope, Method, envelope_of
from impl.services.encryption.frames import runs_of
from impl.services.encryption.streams import Content, Encrypting
from impl.services.rules.bucket import Bucket

WHOLE: Final = 0
"""The number of the only segment of a body that is not uploaded in parts."""
AWS_MANAGED_KEY: Final = "alias/aws/s3"
_KEY_ID: Final = re.compile(rf"(?:arn:(?:[a-z0-9-]{{0,64}}:){{4}})?(?:key/|alias/)?(?P<name>aws/s3|{KEY_NAME.pattern})")


class Encryption:
    """Makes and opens data keys, and stores and reads bodies with them."""

    def __init__(self, node: ObjectNode, keys: ClusterKeys, random: Random, vault: Vault | None = None) -> None:
        self._node = node
        self._keys = keys
        self._random = random
        self._vault = vault

    async def new_key(self, method: Method, customer_key: bytes | None = None) -> DataKey:
        """The data key for a new version or upload. Raises NoSuchMasterKey, KeyUnavailable."""
        secret = bytes.fromhex(self._random.token() + self._random.token())
        if method.mode == "customer":
            assert customer_key is not None
            wrapped = aes_key_wrap(customer_key, secret).hex()
        elif (name := key_name(method.key_id)) == DEFAULT_KEY or name in self._keys.keys.current:
            wrapped = await self._keys.seal(secret, _purpose(method), name)
        elif self._vault is not None:
            secret, wrapped = await self._vault.new_key(name, _purpose(method))
        else:
            raise NoSuchMasterKey(f"there is no key {name!r} in encryption.keys")
        return DataKey(Envelope(method, wrapped), secret)

    async def open(self, envelope: Envelope, customer_key: bytes | None = None) -> DataKey:
        """The data key. Raises KeyUnavailable, NoSuchMasterKey, BadSeal; for SSE-C InvalidRequest, AccessDenied."""
        method, wrapped = envelope.method, envelope.wrapped_key
        if method.mode == "customer":
            return DataKey(envelope, _unwrapped(wrapped, customer_key))
        if SEALED.fullmatch(wrapped):
            return DataKey(envelope, self._keys.open(wrapped, _purpose(method)))
        if self._vault is None:
            raise KeyUnavailable(f"the key {method.key_id!r} is in Vault; give this node encryption.vault")
        return DataKey(envelope, await self._vault.open(key_name(method.key_id), wrapped, _purpose(method)))

    async def content(self, path: str, head: Head) -> Content:
        """The bytes of a version, encrypted or not, for a caller that has no key of a client. Raises as `open` does."""
        envelope = envelope_of(head.attributes)
        return Content(self._node, path, head, None if envelope is None else await self.open(envelope))

    async def store(self, store: StoreBody, body: BodySource, key: DataKey | None, segment: int = WHOLE) -> Stored:
        """Pass a body to `store`, encrypted if there is a key. The size in the result is that of the plaintext."""
        if key is None:
            return await store(body)
        encrypting = Encrypting(body, key, segment, int(self._random.token(), 16))
        return replace(await store(encrypting), size_bytes=encrypting.plaintext_bytes)

    async def attributes(self, envelope: Envelope, segments: Iterable[tuple[int, int]]) -> Attributes:
        """The attributes of a version whose segments have these numbers and sizes. Call it just before the write.

        An upload may outlast a rotation of its master key, so the data key is resealed (spec: KeyRotation, Seal).
        """
        wrapped = await self._keys.resealed(envelope.wrapped_key)
        return replace(envelope, wrapped_key=wrapped, layout=runs_of(segments)).attributes

    async def store_in(
        self, bucket: Bucket | None, path: str, body: BodySource, inline_bytes_max: int, source: Method | None = None
    ) -> tuple[Stored, Attributes]:
        """Store a body as the bucket's default asks, for APIs other than S3; with the attributes that its head needs.

        An encrypted body has the MD5 of its plaintext as ETag, since retries are recognised by their ETag. `source`
        is the encryption of the data that the body was derived from; it applies unless the default is stronger.
        """
        method = source if source is not None and source.mode == "aws:kms" else default_of(bucket) or source
        if method is None:
            return await self._node.store(path, body, inline_bytes_max), ()
        key, hashed = await self.new_key(method), _Hashed(body)
        stored = await self.store(partial(self._node.store, path, inline_bytes_max=inline_bytes_max), hashed, key)
        attributes = await self.attributes(key.envelope, [(WHOLE, stored.size_bytes)])
        return replace(stored, etag=hashed.md5.hexdigest()), attributes


def default_of(bucket: Bucket | None) -> Method | None:
    """How a bucket's new objects are encrypted unless a request says otherwise; None: not at all."""
    rule = None if bucket is None else bucket.documents.encryption
    if rule is None or rule.algorithm is None:
        return None
    if rule.algorithm == "AES256":
        return Method("AES256")
    return Method("aws:kms", rule.key_id or AWS_MANAGED_KEY, bucket_key=rule.bucket_key)


def key_name(key_id: str) -> str:
    """The name of a key that is given as NAME, alias/NAME, or the ARN of either. Raises NoSuchMasterKey."""
    if (found := _KEY_ID.fullmatch(key_id or DEFAULT_KEY)) is None:
        raise NoSuchMasterKey(f"{key_id[:200]!r} names no key; give NAME, alias/NAME, or an ARN that ends in key/NAME")
    return DEFAULT_KEY if found["name"] == "aws/s3" else found["name"]


def _purpose(method: Method) -> str:
    return f"data key {method.context}"


def _unwrapped(wrapped: str, customer_key: bytes | None) -> bytes:
    if customer_key is None:
        raise InvalidRequest(
            "The object was stored using a form of Server Side Encryption. The correct parameters must be provided to "
            "retrieve the object."
        )
    try:
        return aes_key_unwrap(customer_key, bytes.fromhex(wrapped))
    except (InvalidUnwrap, ValueError):
        raise AccessDenied(
            "Requests specifying Server Side Encryption with Customer provided keys must provide the correct secret "
            "key."
        ) from None


class _Hashed:
    """A body, and the MD5 of what has been read of it."""

    def __init__(self, body: BodySource) -> None:
        self.size_bytes = body.size_bytes
        self.md5 = hashlib.md5(usedforsecurity=False)
        self._body = body

    async def read(self) -> bytes:
        piece = await self._body.read()
        self.md5.update(piece)
        return piece
