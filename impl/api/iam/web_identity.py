"""Verifies the ID tokens of OpenID Connect (OpenID Connect Core 1.0, section 3.1.3.7), with PyJWT.

Imported on first use, so that a node starts without loading the libraries.
"""

import asyncio
import math
from collections import defaultdict
from typing import Any, Final

import jwt
import msgspec

from impl.access.iam.account import Account
from impl.access.iam.errors import ExpiredTokenException, IDPCommunicationError, InvalidIdentityToken
from impl.access.iam.records import Provider
from impl.access.policy_conditions import Context
from impl.api.iam.call import provider_name
from impl.api.iam.issuer_client import IssuerClient
from impl.api.iam.session_attributes import SessionAttributes
from impl.base.environment import Clock
from impl.config.apis import is_secure

ALGORITHMS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")
"""The accepted signature algorithms. HMAC is excluded, as the issuer's public key could be used as its secret."""
KEYS_KEPT_S: Final = 300.0
FETCH_EVERY_S_MIN: Final = 5.0
"""The minimum interval between attempts to fetch an issuer's keys.

Anybody can send a token with an unknown key id, and must not be able to flood the issuer in that way.
"""
SKEW_S: Final = 60


class WebIdentity(msgspec.Struct, frozen=True):
    """The contents of a verified OpenID token. `claims` is keyed by condition key, such as `issuer.example:sub`."""

    provider: Provider
    subject: str
    audience: str
    claims: Context
    attributes: SessionAttributes


class _Times(msgspec.Struct, frozen=True):
    """The claims that say when a token is valid. PyJWT cannot check them, as it does not use the node's `Clock`."""

    exp: float
    nbf: float = 0
    iat: float = 0

    def check(self, now_s: float) -> None:
        if not all(map(math.isfinite, (self.exp, self.nbf, self.iat))) or max(self.nbf, self.iat) > now_s + SKEW_S:
            raise InvalidIdentityToken("The web identity token is not valid yet, or its times are not numbers.")
        if self.exp <= now_s - SKEW_S:
            raise ExpiredTokenException("Token expired")


class _Published:
    """The signing keys of one issuer by id, as last fetched."""

    def __init__(self) -> None:
        self.keys: dict[str | None, jwt.PyJWK] = {}
        self.fetched_s = self.tried_s = float("-inf")
        self.fetching = asyncio.Lock()


class Issuers:
    """The verifier of OpenID tokens from the issuers at the URLs in `allowed`, with a cache of their public keys."""

    def __init__(self, allowed: tuple[str, ...], clock: Clock, client: IssuerClient) -> None:
        self._client = client
        self._allowed = allowed
        self._clock = clock
        self._published: defaultdict[str, _Published] = defaultdict(_Published)

    async def verify(self, token: str, account: Account) -> WebIdentity:
        """Verify an OpenID token against the providers that an account has registered, and return its contents.

        Raises:
            InvalidIdentityToken: The issuer, audience, signature or claims are not acceptable.
            ExpiredTokenException: The token has expired.
            IDPCommunicationError: The issuer's public keys could not be fetched.
        """
        try:
            url = str(jwt.decode(token, options={"verify_signature": False}).get("iss"))
            provider = account.find(Provider, provider_name(url))
            if provider is None or provider.url != url or url not in self._allowed:
                raise InvalidIdentityToken(f"No OpenIDConnect provider found in your account for {url[:255]}")
            key = await self._key(url, jwt.get_unverified_header(token).get("kid"))
            claims = jwt.decode(
                token,
                key,
                ALGORITHMS,
                {"require": ["exp", "sub", "aud"], "verify_exp": False, "verify_nbf": False, "verify_iat": False},
                audience=provider.client_ids,
            )
            msgspec.convert(claims, _Times, strict=False).check(self._clock.now_ms() / 1000)
        except (jwt.PyJWTError, msgspec.ValidationError, RecursionError) as error:
            raise InvalidIdentityToken(f"The web identity token is not valid: {error}") from None
        audiences = [claims["aud"]] if isinstance(claims["aud"], str) else claims["aud"]
        audience = next(each for each in audiences if each in provider.client_ids)
        keys = _as_keys(provider, claims | {"aud": audience})
        return WebIdentity(provider, claims["sub"], audience, keys, SessionAttributes.of_claims(claims))

    async def _key(self, url: str, key_id: str | None) -> jwt.PyJWK:
        published = self._published[url]
        async with published.fetching:
            now_s = self._clock.monotonic_s()
            is_wanted = key_id not in published.keys or now_s - published.fetched_s > KEYS_KEPT_S
            if is_wanted and now_s - published.tried_s > FETCH_EVERY_S_MIN:
                try:
                    published.keys, published.fetched_s = await _fetch_keys(self._client, url), now_s
                finally:
                    published.tried_s = self._clock.monotonic_s()
        if now_s - published.fetched_s > KEYS_KEPT_S:
            raise IDPCommunicationError(f"The keys of {url} could not be fetched a moment ago; try again.")
        if key_id not in published.keys:
            raise InvalidIdentityToken(f"{url} does not publish the key that signed the token.")
        return published.keys[key_id]


async def _fetch_keys(client: IssuerClient, url: str) -> dict[str | None, jwt.PyJWK]:
    try:
        discovery = await _fetch(client, f"{url.rstrip('/')}/.well-known/openid-configuration")
        if discovery.get("issuer") != url or not is_secure(str(discovery.get("jwks_uri"))):
            raise IDPCommunicationError(f"The configuration of {url} names another issuer, or no https:// jwks_uri.")
        return {key.key_id: key for key in jwt.PyJWKSet.from_dict(await _fetch(client, discovery["jwks_uri"])).keys}
    except (msgspec.DecodeError, jwt.PyJWTError) as error:
        raise IDPCommunicationError(f"The keys of {url} could not be fetched: {error}") from None


async def _fetch(client: IssuerClient, url: str) -> dict[str, Any]:
    return msgspec.json.decode(await client(url), type=dict[str, Any])


def _as_keys(provider: Provider, claims: dict[str, Any]) -> Context:
    """Return a token's claims as lower-case condition keys of the form `provider:claim`.

    If claims differ only in case, the lower-case one wins, so that `SUB` cannot replace `sub`.
    """
    return {
        f"{provider.name}:{name}".lower(): tuple(map(_text, value)) if isinstance(value, list) else _text(value)
        for name, value in sorted(claims.items())
    }


def _text(value: object) -> str:
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()
