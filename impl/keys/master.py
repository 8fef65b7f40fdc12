"""Master keys, and the format of what they seal. Pure.

A sealed secret is the text `amk1.KEY_ID.BASE64URL`. The cipher is AES-256-SIV (RFC 5297), which was made for wrapping
keys and has no nonce that could repeat. A digest of the context is encrypted along with the secret instead of being
associated data, so that key rotation can seal a secret again without knowing what it is for.

A *token* is a sealed secret for a client. It has the form `amk2.BASE64URL`, which does not show the key's fingerprint.
A node opens it by trying each version of the default key. Rotation never reseals a token.
"""

import base64
import hashlib
import hmac
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESSIV
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from impl.base.errors import BadSeal, KeyUnavailable
from impl.base.model import ENVELOPE
from impl.config.storage import DEFAULT_KEY, EncryptionSettings, KeySettings

SEALED: Final = re.compile(r"amk1\.(?P<key_id>[0-9a-f]{16})\.(?P<ciphertext>[A-Za-z0-9_-]+={0,2})")
_TOKEN: Final = re.compile(r"amk2\.[A-Za-z0-9_-]+={0,2}")
_KEY_BYTES: Final = 64
_ID_BYTES: Final = 8
_CONTEXT_BYTES: Final = 16


class MasterKey:
    """One version of a named key. `key_id` is a fingerprint: nodes agree on it exactly if they have the same key."""

    def __init__(self, settings: KeySettings) -> None:
        purpose = f"amberio master key {settings.name}".encode()
        derived = HKDF(SHA256(), _KEY_BYTES + _ID_BYTES, None, purpose).derive(settings.secret.encode())
        self.name = settings.name
        self.key_id = derived[_KEY_BYTES:].hex()
        self._cipher = AESSIV(derived[:_KEY_BYTES])

    def seal(self, secret: bytes, context: str) -> str:
        """The secret as a text that opens only with this key and the same context."""
        return self.encrypt(_digest(context) + secret)

    def seal_token(self, secret: bytes, context: str) -> str:
        """Return the secret as a token for a client. This key must be a version of the default key."""
        assert self.name == DEFAULT_KEY
        return "amk2." + self.seal(secret, context).rpartition(".")[2]

    def encrypt(self, plaintext: bytes) -> str:
        """The sealed text of a context's digest and a secret."""
        return f"amk1.{self.key_id}.{base64.urlsafe_b64encode(self._cipher.encrypt(plaintext, None)).decode()}"

    def decrypt(self, sealed: str) -> bytes:
        """The inverse of `encrypt`. Raises BadSeal."""
        try:
            return self._cipher.decrypt(base64.urlsafe_b64decode(sealed.rpartition(".")[2]), None)
        except (InvalidTag, ValueError):
            raise BadSeal(f"a secret under the master key {self.name} was altered") from None


class MasterKeys:
    """The keys in one node's configuration."""

    def __init__(self, keys: Sequence[KeySettings]) -> None:
        self.by_id = {key.key_id: key for key in map(MasterKey, keys)}
        self.current = {key.name: key for key in reversed(self.by_id.values())}
        """The version that seals, by name."""
        self._settings = keys

    def __reduce__(self) -> tuple[type["MasterKeys"], tuple[Sequence[KeySettings]]]:
        """For the node's HTTP workers. Ciphers cannot be pickled."""
        return MasterKeys, (self._settings,)

    def open(self, sealed: str, context: str) -> bytes:
        """The secret. Raises KeyUnavailable; BadSeal if the text was altered, or sealed with another context."""
        plaintext = self._decrypt_token(sealed) if _TOKEN.fullmatch(sealed) else self.key_of(sealed).decrypt(sealed)
        if not hmac.compare_digest(plaintext[:_CONTEXT_BYTES], _digest(context)):
            raise BadSeal("a secret was sealed for another purpose")
        return plaintext[_CONTEXT_BYTES:]

    def key_of(self, sealed: str) -> MasterKey:
        """The key that sealed a text. Raises KeyUnavailable, BadSeal."""
        parsed = SEALED.fullmatch(sealed)
        if parsed is None:
            raise BadSeal("a text is not a sealed secret")
        if (key := self.by_id.get(parsed["key_id"])) is None:
            raise KeyUnavailable("this node lacks the master key that is needed; add it to encryption.keys")
        return key

    def _decrypt_token(self, token: str) -> bytes:
        for key in self.by_id.values():
            if key.name == DEFAULT_KEY:
                with suppress(BadSeal):
                    return key.decrypt(token)
        raise BadSeal("the token was altered, or its master key has been removed; get a new token")


def key_ids_in(name: str, value: str) -> set[str]:
    """The keys that an attribute needs if it is an envelope, or one sealed secret and nothing else.

    Any other attribute may quote a client, who can make a tag or a policy look like a secret.
    """
    is_ours = name == ENVELOPE or SEALED.fullmatch(value)
    return {found["key_id"] for found in SEALED.finditer(value)} if is_ours else set()


def configured(settings: EncryptionSettings, *cluster_secrets: str) -> MasterKeys:
    """A node's keys. The cluster's secrets are the last versions of the default key, so there always is one."""
    return MasterKeys((*settings.keys, *(KeySettings(secret=each) for each in cluster_secrets)))


def _digest(context: str) -> bytes:
    return hashlib.sha256(context.encode(errors="surrogatepass")).digest()[:_CONTEXT_BYTES]
