"""The envelope of an encrypted object: its data key, wrapped by another key, and the layout of its body.

The envelope is an attribute of the object's version, so it is replicated, replaced and deleted together with the body.
This module does no I/O.

Format 3 is bound to the object's name and to its bucket's `Custodian`, and format 2 to the name alone. Format 1 may
lack any binding. So that no later envelope can be passed off as such a one, format 1 derives other keys.
"""

import hmac
from typing import Final, Literal

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, AESSIV

from impl.base.errors import BadEnvelope, BadSeal
from impl.base.formats import UNNUMBERED, format_in, require_known
from impl.base.model import ENVELOPE, STORED_BYTES, Attributes
from impl.services.encryption.frames import SegmentRun, stored_bytes

Mode = Literal["AES256", "aws:kms", "customer"]
"""The kind of server-side encryption: "AES256" is SSE-S3, "aws:kms" is SSE-KMS, and "customer" is SSE-C."""
FORMAT: Final = 3
SEGMENTS_MAX: Final = 10_000
_BINDING_BYTES: Final = 16


class Method(msgspec.Struct, frozen=True, omit_defaults=True):
    """The way in which an object is encrypted: the mode, and the parameters of SSE-KMS.

    `key_id`, `context` and `bucket_key` apply only to SSE-KMS, and are kept as the client sent them. `context` is the
    encryption context, as JSON in base 64.
    """

    mode: Mode
    key_id: str = ""
    context: str = ""
    bucket_key: bool = False


class Custodian(msgspec.Struct, frozen=True, array_like=True):
    """The bucket in which a version was encrypted: its `Bucket.lineage`, and the account that owned it."""

    lineage: str
    owner: str


class Envelope(msgspec.Struct, frozen=True, omit_defaults=True):
    """The metadata that is needed to decrypt one version of an object.

    `wrapped_key` is the version's data key, encrypted by a master key, by Vault or by the client's key. `layout`
    describes the segments of the body, and is empty while the body is being uploaded. `private` holds attributes that
    are encrypted with the data key. `binding` authenticates the object's name and `custodian` (see `binding_of`).
    """

    method: Method
    wrapped_key: str
    layout: tuple[SegmentRun, ...] = ()
    private: bytes = b""
    binding: bytes = b""
    format: int = UNNUMBERED
    doubted_ms: int = 0
    custodian: Custodian | None = None

    def is_for(self, secret: bytes, path: str, trusted_before_ms: int) -> bool:
        """Return whether the envelope, whose data key is `secret`, may be opened for the object at `path`.

        An envelope of format 1 without a binding opens under any name. If one from an origin is not known to be
        genuine, `doubted_ms` is its time there (impl/origin/remote/bucket/signatures.py), and must be trusted.
        """
        is_unbound = self.format == UNNUMBERED and not self.binding
        if self.doubted_ms and self.doubted_ms >= trusted_before_ms:
            return False
        return is_unbound or hmac.compare_digest(self.binding, binding_of(secret, path, self.custodian))

    @property
    def size_bytes(self) -> int:
        """The size of the plaintext."""
        return sum(run.segments * run.size_bytes for run in self.layout)

    @property
    def attributes(self) -> Attributes:
        """The attributes that a version needs to store this envelope and the size of its ciphertext."""
        total = sum(run.segments * stored_bytes(run.size_bytes) for run in self.layout)
        return ((ENVELOPE, msgspec.json.encode(self).decode()), (STORED_BYTES, str(total)))


def envelope_of(attributes: Attributes) -> Envelope | None:
    """Return the encryption envelope in the attributes of a version or an upload, or None if it is not encrypted.

    Raises:
        BadEnvelope: The envelope is malformed.
        NewerFormat: A later release has written the envelope.
    """
    for name, value in attributes:
        if name == ENVELOPE:
            return _decoded(value)
    return None


def binding_of(secret: bytes, path: str, custodian: Custodian | None) -> bytes:
    """Return the tag that ties the data key `secret` to the object at `path` (`bucket/key`) and to its custodian.

    Without the tag, anyone who can write to an origin could have an object decrypted under a name that they may read.
    The data key itself authenticates the path, because not every wrapping key can: Vault ignores the context unless a
    key is derived, and the key wrap of SSE-C takes no associated data.
    """
    message = f"path {path}".encode() if custodian is None else msgspec.json.encode((path, custodian))
    return hmac.digest(secret, message, "sha256")[:_BINDING_BYTES]


def _decoded(text: str) -> Envelope:
    """Parse and validate an envelope, or raise `BadEnvelope`.

    The text is untrusted, because the envelope of an imported object comes from the origin.
    """
    require_known("the envelope of an encrypted object", format_in(text), FORMAT)
    try:
        envelope = msgspec.json.decode(text, type=Envelope)
    except (msgspec.DecodeError, RecursionError):
        raise BadEnvelope("the envelope of an encrypted object cannot be read") from None
    shown = envelope.method.key_id + envelope.method.context
    is_layout_possible = all(min(run) >= 0 and run.first + run.segments <= SEGMENTS_MAX + 1 for run in envelope.layout)
    if not (is_layout_possible and shown.isascii() and shown.isprintable()):
        raise BadEnvelope("the envelope of an encrypted object has impossible values")
    return envelope


class DataKey:
    """The unwrapped data key of an encrypted object, together with its envelope.

    Separate values for the body, the private attributes and the ETag are derived from the secret by HMAC.
    """

    def __init__(self, envelope: Envelope, secret: bytes) -> None:
        self.envelope = envelope
        self._secret = secret if envelope.format == UNNUMBERED else hmac.digest(secret, b"format 2", "sha256")
        self.cipher = AESGCM(hmac.digest(self._secret, b"frames", "sha256"))

    @property
    def hides_digests(self) -> bool:
        """Whether digests of the plaintext, such as its MD5, must be concealed. True for SSE-KMS and SSE-C.

        As in S3, only SSE-S3 lets a client that may list objects test a guess of their content.
        """
        return self.envelope.method.mode != "AES256"

    def etag(self, md5: str) -> str:
        """Return the ETag for a plaintext's hexadecimal MD5: the MD5 itself under SSE-S3, otherwise a keyed hash."""
        return hmac.digest(self._secret, f"etag {md5}".encode(), "sha256")[:16].hex() if self.hides_digests else md5

    def hidden(self, attributes: Attributes) -> bytes:
        """Return the attributes encrypted with this key, for `Envelope.private`, or b"" if there are none."""
        return self._of_attributes().encrypt(msgspec.msgpack.encode(attributes), None) if attributes else b""

    def private(self) -> Attributes:
        """Decrypt and return the envelope's private attributes. Raise `BadSeal` if they were altered."""
        if not self.envelope.private:
            return ()
        try:
            return msgspec.msgpack.decode(self._of_attributes().decrypt(self.envelope.private, None), type=Attributes)
        except InvalidTag:
            raise BadSeal("the private attributes of an encrypted object were altered") from None

    def _of_attributes(self) -> AESSIV:
        return AESSIV(hmac.digest(self._secret, b"attributes", "sha512"))
