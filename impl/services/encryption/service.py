"""Envelope encryption: each version has a random data key, which a master key, Vault, or the client's key wraps."""

import hashlib
import re
from collections.abc import Iterable
from functools import partial
from typing import Final

from cryptography.hazmat.primitives.keywrap import InvalidUnwrap, aes_key_unwrap, aes_key_wrap
from msgspec.structs import replace

from impl.access.credentials import KeyRing
from impl.base.environment import Random
from impl.base.errors import BadEnvelope, KeyUnavailable, NoSuchMasterKey
from impl.base.model import Attributes, Head, Stored
from impl.base.s3_errors import AccessDenied, InvalidRequest
from impl.base.threads import computed
from impl.config.storage import DEFAULT_KEY, KEY_NAME
from impl.keys.cluster_keys import ClusterKeys
from impl.keys.master import SEALED
from impl.keys.vault import Vault
from impl.node.interface import BodySource, ObjectNode, StoreBody
from impl.protocol.change import recorded
from impl.services.encryption.envelope import FORMAT, Custodian, DataKey, Envelope, Method, binding_of, envelope_of
from impl.services.encryption.frames import runs_of
from impl.services.encryption.streams import Content, Encrypting
from impl.services.rules.bucket import Bucket, of_head, path_of

WHOLE: Final = 0
"""The segment number of a body that was not uploaded in parts, and so has only one segment."""
AWS_MANAGED_KEY: Final = "alias/aws/s3"
_KEY_ID: Final = re.compile(rf"(?:arn:(?:[a-z0-9-]{{0,64}}:){{4}})?(?:key/|alias/)?(?P<name>aws/s3|{KEY_NAME.pattern})")


class Encryption:
    """The service that creates and unwraps per-version data keys, and encrypts and decrypts bodies with them.

    `signed_since_ms` is the setting of that name, by which the operator vouches for doubted envelopes. `accounts`
    says which accounts are the operator's. Without it, none is.
    """

    def __init__(
        self,
        node: ObjectNode,
        keys: ClusterKeys,
        random: Random,
        vault: Vault | None = None,
        signed_since_ms: int = 0,
        accounts: KeyRing | None = None,
    ) -> None:
        self._accounts = accounts
        self._signed_since_ms = signed_since_ms
        self._node = node
        self._keys = keys
        self._random = random
        self._vault = vault

    async def new_key(
        self, path: str, method: Method, customer_key: bytes | None = None, bucket: Bucket | None = None
    ) -> DataKey:
        """Generate and wrap a random data key for a new version or multipart upload of the object at `path`.

        Args:
            customer_key: The client's key, which is required for SSE-C and ignored otherwise.
            bucket: The bucket of the path, or None to look it up.

        Raises:
            NoSuchMasterKey: `method` names an unknown master key.
            KeyUnavailable: The master key or Vault cannot be used at present.
        """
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
        bucket = bucket or await self._bucket_of(path)
        custodian = Custodian(bucket.lineage, bucket.owner) if bucket else Custodian("", "")
        binding = binding_of(secret, path, custodian)
        return DataKey(Envelope(method, wrapped, binding=binding, format=FORMAT, custodian=custodian), secret)

    async def open(
        self, path: str, envelope: Envelope, customer_key: bytes | None = None, bucket: Bucket | None = None
    ) -> DataKey:
        """Unwrap and return the data key in the envelope of a version or multipart upload of the object at `path`.

        The other arguments are those of `new_key`.

        Raises:
            BadEnvelope: The envelope was not made for this path, or was made in another account's bucket.
            KeyUnavailable: This node lacks the master key, or cannot reach Vault.
            NoSuchMasterKey: The envelope names a key that does not exist.
            BadSeal: The wrapped key was altered.
            InvalidRequest: The object uses SSE-C, and `customer_key` is None.
            AccessDenied: The object uses SSE-C, and `customer_key` is wrong.
        """
        method, wrapped = envelope.method, envelope.wrapped_key
        if method.mode == "customer":
            secret = _unwrapped(wrapped, customer_key)
        elif SEALED.fullmatch(wrapped):
            secret = self._keys.open(wrapped, _purpose(method))
        elif self._vault is None:
            raise KeyUnavailable(f"the key {method.key_id!r} is in Vault; give this node encryption.vault")
        else:
            secret = await self._vault.open(key_name(method.key_id), wrapped, _purpose(method))
        if not envelope.is_for(secret, path, self._signed_since_ms):
            raise BadEnvelope(
                f"{path!r} is not known to be encrypted for this bucket and key; read it under the name with which it "
                "was written; if a release before 1.1 wrote it under this name, see site.signed_since_ms"
            )
        if envelope.custodian and not self._may_open(bucket or await self._bucket_of(path), envelope.custodian):
            raise BadEnvelope(
                f"{path!r} was encrypted in another account's bucket of this name; to read it, attach its origin to a "
                "bucket that belongs to that account or to an operator"
            )
        return DataKey(envelope, secret)

    async def content(self, path: str, head: Head) -> Content:
        """Return a reader for the plaintext of a version, whether or not the version is encrypted.

        The errors are those of `open`. In particular, an SSE-C version raises `InvalidRequest`, as no key is supplied.
        """
        envelope = envelope_of(head.attributes)
        return Content(self._node, path, head, None if envelope is None else await self.open(path, envelope))

    async def store(self, store: StoreBody, body: BodySource, key: DataKey | None, segment: int = WHOLE) -> Stored:
        """Store a body by passing it to the function `store`, encrypted with `key` unless that is None.

        `segment` is the part number in a multipart upload. The size in the result is the size of the plaintext.
        """
        if key is None:
            return await store(body)
        encrypting = Encrypting(body, key, segment, int(self._random.token(), 16))
        return replace(await store(encrypting), size_bytes=encrypting.plaintext_bytes)

    async def attributes(self, envelope: Envelope, segments: Iterable[tuple[int, int]]) -> Attributes:
        """Return the attributes that store the completed envelope of a new encrypted version.

        Call this method just before the write. It reseals the data key, because an upload may have outlasted a rotation
        of its master key (`Seal` in KeyRotation.tla).

        Args:
            segments: The (number, plaintext bytes) of each segment of the body, in order.
        """
        wrapped = await self._keys.resealed(envelope.wrapped_key)
        return replace(envelope, wrapped_key=wrapped, layout=runs_of(segments)).attributes

    async def store_in(
        self,
        bucket: Bucket | None,
        path: str,
        body: BodySource,
        inline_bytes_max: int,
        source: Method | None = None,
        write_id: str | None = None,
    ) -> tuple[Stored, Attributes]:
        """Store a body with the bucket's default encryption, if any. This is for APIs other than S3.

        As in S3, the ETag of an encrypted body is the MD5 of its plaintext under SSE-S3, and opaque under SSE-KMS.

        Args:
            bucket: The bucket of the path, or None if the path is outside any bucket.
            inline_bytes_max: The largest body that is kept in the head instead of in parts.
            source: The encryption of the data from which the body was derived. It is used if it is SSE-KMS, or if the
                bucket has no default.
            write_id: The id with which the client may retry the write. Equal attempts then get the same ETag.

        Returns:
            The stored body, and the attributes that the caller must write with its head.
        """
        method = source if source is not None and source.mode == "aws:kms" else default_of(bucket) or source
        if method is None:
            return await self._node.store(path, body, inline_bytes_max), ()
        key, hashed = await self.new_key(path, method, bucket=bucket), _Hashed(body)
        stored = await self.store(partial(self._node.store, path, inline_bytes_max=inline_bytes_max), hashed, key)
        attributes = await self.attributes(key.envelope, [(WHOLE, stored.size_bytes)])
        md5 = hashed.md5.hexdigest()
        etag = await self._repeatable_etag(path, write_id, md5) if key.hides_digests and write_id else key.etag(md5)
        return replace(stored, etag=etag), attributes

    async def _repeatable_etag(self, path: str, write_id: str, md5: str) -> str:
        """Return an opaque ETag that is equal for all attempts of a write, because retries are recognised by it.

        Each attempt has its own data key, so the ETag is derived from the default master key. During a rotation, an
        earlier attempt may have used another version of that key.
        """
        etags = [
            hashlib.sha256(key.seal(md5.encode(), f"etag {write_id} {path}").encode()).hexdigest()[: len(md5)]
            for key in self._keys.keys.by_id.values()
            if key.name == DEFAULT_KEY
        ]
        earlier = recorded(await self._node.head(path), write_id) if len(etags) > 1 else None
        return next((etag for etag in etags if earlier and earlier.etag == etag), etags[0])

    async def _bucket_of(self, path: str) -> Bucket | None:
        head = await self._node.head(path_of(name := path.partition("/")[0]))
        return None if head is None or head.deleted else of_head(name, head)

    def _may_open(self, bucket: Bucket | None, custodian: Custodian) -> bool:
        """Return whether a bucket may decrypt what `custodian` has encrypted under the same name.

        It may if it is that very bucket, or belongs to the same account or to an operator. The creation id alone would
        lock out an owner who deletes a bucket, creates it again, and attaches the same origin.
        """
        if bucket is None or bucket.lineage == custodian.lineage or bucket.owner in ("", custodian.owner):
            return True
        if self._accounts is None:
            return False
        keys = self._accounts.keys
        owner = keys.account_of(bucket.owner)
        return owner == keys.account_of(custodian.owner) or keys.is_operator(owner)


def default_of(bucket: Bucket | None) -> Method | None:
    """Return a bucket's default encryption for new objects, or None if they are not encrypted by default."""
    rule = None if bucket is None else bucket.documents.encryption
    if rule is None or rule.algorithm is None:
        return None
    if rule.algorithm == "AES256":
        return Method("AES256")
    return Method("aws:kms", rule.key_id or AWS_MANAGED_KEY, bucket_key=rule.bucket_key)


def key_name(key_id: str) -> str:
    """Return the name of the master key that a KMS key id denotes.

    The id can be NAME, alias/NAME, or the ARN of either. "" and "alias/aws/s3" denote the default key.

    Raises:
        NoSuchMasterKey: The id is malformed. Whether the key exists is not checked.
    """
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
    """A `BodySource` that passes another one through, and computes the MD5 of the bytes read so far."""

    def __init__(self, body: BodySource) -> None:
        self.size_bytes = body.size_bytes
        self.md5 = hashlib.md5(usedforsecurity=False)
        self._body = body

    async def read(self) -> bytes:
        piece = await self._body.read()
        await computed(len(piece), self.md5.update, piece)
        return piece
