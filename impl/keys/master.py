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
    """A version of a named master key, which encrypts small secrets.

    `key_id` is a fingerprint, which is equal on two nodes exactly if they have the same key.
    """

    def __init__(self, settings: KeySettings) -> None:
        purpose = f"amberio master key {settings.name}".encode()
        derived = HKDF(SHA256(), _KEY_BYTES + _ID_BYTES, None, purpose).derive(settings.secret.encode())
        self.name = settings.name
        self.key_id = derived[_KEY_BYTES:].hex()
        self._cipher = AESSIV(derived[:_KEY_BYTES])

    def seal(self, secret: bytes, context: str) -> str:
        """Encrypt a secret, and return text that can be opened only with this key and the same `context`."""
        return self.encrypt(_digest(context) + secret)

    def seal_token(self, secret: bytes, context: str) -> str:
        """Encrypt a secret as a token for a client, `amk2.BASE64URL`, which omits the key's id.

        This key must be a version of the default key.
        """
        assert self.name == DEFAULT_KEY
        return "amk2." + self.seal(secret, context).rpartition(".")[2]

    def encrypt(self, plaintext: bytes) -> str:
        """Encrypt `plaintext`, a context's digest followed by a secret, and return `amk1.KEY_ID.BASE64URL`."""
        return f"amk1.{self.key_id}.{base64.urlsafe_b64encode(self._cipher.encrypt(plaintext, None)).decode()}"

    def decrypt(self, sealed: str) -> bytes:
        """Decrypt a sealed text or token, and return the context's digest followed by the secret.

        Raises:
            BadSeal: The text was altered, or was sealed with another key.
        """
        try:
            return self._cipher.decrypt(base64.urlsafe_b64decode(sealed.rpartition(".")[2]), None)
        except (InvalidTag, ValueError):
            raise BadSeal(f"a secret under the master key {self.name} was altered") from None


class MasterKeys:
    """All versions of the master keys in one node's configuration. The first version of each name is current."""

    def __init__(self, keys: Sequence[KeySettings]) -> None:
        self.by_id = {key.key_id: key for key in map(MasterKey, keys)}
        self.current = {key.name: key for key in reversed(self.by_id.values())}
        """The version of each key that seals new secrets, by key name."""
        self._settings = keys

    def __reduce__(self) -> tuple[type["MasterKeys"], tuple[Sequence[KeySettings]]]:
        """Pickle the keys as their settings, for the node's HTTP workers, because ciphers cannot be pickled."""
        return MasterKeys, (self._settings,)

    def open(self, sealed: str, context: str) -> bytes:
        """Decrypt a sealed text or token, and return the secret.

        Raises:
            KeyUnavailable: This node lacks the master key that the text names.
            BadSeal: The text was altered, was sealed with another context, or is a token whose key has been removed.
        """
        plaintext = self._decrypt_token(sealed) if _TOKEN.fullmatch(sealed) else self.key_of(sealed).decrypt(sealed)
        if not hmac.compare_digest(plaintext[:_CONTEXT_BYTES], _digest(context)):
            raise BadSeal("a secret was sealed for another purpose")
        return plaintext[_CONTEXT_BYTES:]

    def key_of(self, sealed: str) -> MasterKey:
        """Return the master key whose id appears in a sealed text.

        Raises:
            BadSeal: The text does not have the form `amk1.KEY_ID.BASE64URL`.
            KeyUnavailable: This node lacks that key.
        """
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
    """Return the ids of the master keys that are needed to open the secrets in one attribute of a head.

    Only an encryption envelope, or a value that consists of exactly one sealed secret, is searched. Any other attribute
    may contain text from a client, who could make a tag or a policy look like a secret.
    """
    is_ours = name == ENVELOPE or SEALED.fullmatch(value)
    return {found["key_id"] for found in SEALED.finditer(value)} if is_ours else set()


def configured(settings: EncryptionSettings, *cluster_secrets: str) -> MasterKeys:
    """Return a node's master keys: the configured keys, followed by one derived from each cluster secret.

    The cluster secrets act as the oldest versions of the default key, so a default key always exists.
    """
    return MasterKeys((*settings.keys, *(KeySettings(secret=each) for each in cluster_secrets)))


def _digest(context: str) -> bytes:
    return hashlib.sha256(context.encode(errors="surrogatepass")).digest()[:_CONTEXT_BYTES]
