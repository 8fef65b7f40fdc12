"""The only OpenID Connect issuer that simulated nodes can reach."""

import json
from collections.abc import Mapping
from hashlib import sha256
from typing import Any, Final

import jwt
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from jwt.algorithms import OKPAlgorithm

from impl.access.iam.errors import IDPCommunicationError

URL: Final = "https://issuer.test"
PUBLISHED: Final = "published"


async def fetch(url: str) -> bytes:
    """Return the simulated issuer's discovery document or its key set, as JSON. Implements `IssuerClient`.

    Raises:
        IDPCommunicationError: The URL is neither of the two.
    """
    key = {**OKPAlgorithm.to_jwk(_key(PUBLISHED).public_key(), as_dict=True), "kid": PUBLISHED}
    documents = {
        f"{URL}/.well-known/openid-configuration": {"issuer": URL, "jwks_uri": f"{URL}/keys"},
        f"{URL}/keys": {"keys": [key]},
    }
    if url not in documents:
        raise IDPCommunicationError(f"{url} is not simulated")
    return json.dumps(documents[url]).encode()


def token(claims: Mapping[str, Any], signer: str = PUBLISHED, key_id: str = PUBLISHED) -> str:
    """Return an OpenID Connect ID token (a JWT) with these claims, signed by the simulated issuer.

    To get a forged token, pass another `signer` (the name of the signing key) or `key_id`.
    """
    return jwt.encode(dict(claims), _key(signer), "EdDSA", {"kid": key_id})


def _key(name: str) -> Ed25519PrivateKey:
    return Ed25519PrivateKey.from_private_bytes(sha256(name.encode()).digest())
