"""The envelope of an encrypted object: its data key, wrapped by another key, and the layout of its body. Pure.

It is an attribute of the object's version, so it is replicated, replaced and deleted together with the body.
"""

import hmac
from typing import Final, Literal

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, AESSIV

from impl.base.errors import BadEnvelope, BadSeal
from impl.base.model import ENVELOPE, STORED_BYTES, Attributes
from impl.services.encryption.frames import SegmentRun, stored_bytes

Mode = Literal["AES256", "aws:kms", "customer"]
"""SSE-S3, SSE-KMS and SSE-C."""
SEGMENTS_MAX: Final = 10_000


class Method(msgspec.Struct, frozen=True, omit_defaults=True):
    """How an object is encrypted. The rest is for SSE-KMS, as the client spelled it; `context` is JSON in base 64."""

    mode: Mode
    key_id: str = ""
    context: str = ""
    bucket_key: bool = False


class Envelope(msgspec.Struct, frozen=True, omit_defaults=True):
    """`layout` is empty while the body is being uploaded. `private` holds attributes, encrypted with the data key."""

    method: Method
    wrapped_key: str
    layout: tuple[SegmentRun, ...] = ()
    private: bytes = b""

    @property
    def size_bytes(self) -> int:
        """The size of the plaintext."""
        return sum(run.segments * run.size_bytes for run in self.layout)

    @property
    def attributes(self) -> Attributes:
        """The attributes that store it."""
        total = sum(run.segments * stored_bytes(run.size_bytes) for run in self.layout)
        return ((ENVELOPE, msgspec.json.encode(self).decode()), (STORED_BYTES, str(total)))


def envelope_of(attributes: Attributes) -> Envelope | None:
    """The envelope of a version or an upload; None if it is not encrypted. Raises BadSeal."""
    for name, value in attributes:
        if name == ENVELOPE:
            return _decoded(value)
    return None


def _decoded(text: str) -> Envelope:
    """Checked like any input, as that of an imported object comes from the origin."""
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
    """An opened envelope. Each use of the secret has a key of its own, derived by HMAC."""

    def __init__(self, envelope: Envelope, secret: bytes) -> None:
        self.envelope = envelope
        self.cipher = AESGCM(hmac.digest(secret, b"frames", "sha256"))
        self._secret = secret

    @property
    def hides_digests(self) -> bool:
        """As in S3, only under SSE-S3 can anyone who may list objects test a guess of their content."""
        return self.envelope.method.mode != "AES256"

    def etag(self, md5: str) -> str:
        """The ETag of a plaintext with this MD5."""
        return hmac.digest(self._secret, f"etag {md5}".encode(), "sha256")[:16].hex() if self.hides_digests else md5

    def hidden(self, attributes: Attributes) -> bytes:
        """Attributes as `Envelope.private`."""
        return self._of_attributes().encrypt(msgspec.msgpack.encode(attributes), None) if attributes else b""

    def private(self) -> Attributes:
        """The attributes in the envelope. Raises BadSeal."""
        if not self.envelope.private:
            return ()
        try:
            return msgspec.msgpack.decode(self._of_attributes().decrypt(self.envelope.private, None), type=Attributes)
        except InvalidTag:
            raise BadSeal("the private attributes of an encrypted object were altered") from None

    def _of_attributes(self) -> AESSIV:
        return AESSIV(hmac.digest(self._secret, b"attributes", "sha512"))
