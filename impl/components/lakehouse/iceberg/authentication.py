"""Authenticates requests to the catalog by SigV4, by the bearer token of an access key, or by an OAuth2 token.

The OAuth2 client credentials (RFC 6749 section 4.4) are an access key and its secret. An OAuth2 token is a sealed
session of that key. It is valid only for the catalog, and stops working as soon as the key is revoked.
"""

import base64
from contextlib import suppress
from typing import Final
from urllib.parse import parse_qsl, unquote

from impl.access.auth import AuthKind, Payload, PayloadKind, Verified, Verifier
from impl.access.credentials import ANONYMOUS
from impl.access.policy_conditions import RequestProperties
from impl.api.http.exchange import Request, Response, json_response
from impl.api.native.guard import check_body
from impl.base.errors import BadSeal, KeyUnavailable
from impl.base.request_scope import claim_share, parsed
from impl.base.s3_errors import S3Error
from impl.components.lakehouse.catalog.errors import NotAuthorized
from impl.components.lakehouse.catalog.warehouse import Catalog
from impl.components.lakehouse.iceberg.operations.delegation import LIFETIME_S, NO_STORE

_PURPOSE: Final = "catalog token"
_UNSIGNED: Final = Payload(PayloadKind.UNSIGNED)
_MARK: Final = "catalog-"


class Authentication:
    """Verifies the credentials of catalog requests, and issues OAuth2 tokens."""

    def __init__(self, catalog: Catalog, verifier: Verifier) -> None:
        self._catalog = catalog
        self._directory = catalog.directory
        self._verifier = verifier

    async def verify(self, request: Request) -> RequestProperties:
        """Authenticate a request and set its identity. Return the properties that policy conditions can test.

        Raises:
            NotAuthorized: The credentials are not valid. An open catalog treats such a request as anonymous instead.
            Overloaded: The caller has exceeded a limit on its requests.
        """
        now_s = self._catalog.clock.now_ms() // 1000
        try:
            verified = await self._sender(request, now_s)
        except (S3Error, BadSeal) as error:
            if not self._catalog.is_open:
                raise NotAuthorized(f"the credentials are not valid: {error}") from None
            verified = Verified(ANONYMOUS, AuthKind.ANONYMOUS, _UNSIGNED)
        request.signed_by(verified.identity)
        claim_share()
        return request.properties(now_s * 1000, self._catalog.region, verified.signature)

    async def issue_token(self, request: Request, content: bytes) -> Response:
        """Serve the OAuth2 token endpoint, which exchanges an access key and its secret for a bearer token.

        `content` is the form-encoded body. The token exchange, with which the Java client renews a token, also requires
        the secret. An unsupported grant type gets a 400 response, and wrong credentials get 401.
        """
        form = await parsed(content, lambda text: dict(parse_qsl(text.decode("latin-1"))))
        if form.get("grant_type") not in ("client_credentials", "urn:ietf:params:oauth:grant-type:token-exchange"):
            return json_response(
                400, {"error": "unsupported_grant_type", "error_description": "use client_credentials"}
            )
        try:
            request.signed_by(await self._verifier.check_secret(*_client_of(request, form)))
        except S3Error:
            return json_response(
                401, {"error": "invalid_client", "error_description": "give an access key and its secret"}
            )
        session = await self._directory.vend(request.identity, None, LIFETIME_S)
        sealed = await self._directory.keys.seal_token(f"{session.access_key_id} {session.token}".encode(), _PURPOSE)
        token = {"access_token": _MARK + sealed, "token_type": "bearer", "expires_in": LIFETIME_S}
        return json_response(
            200, token | {"issued_token_type": "urn:ietf:params:oauth:token-type:access_token"}, (NO_STORE,)
        )

    async def _sender(self, request: Request, now_s: int) -> Verified:
        scheme, _, proof = (request.header(b"authorization") or "").partition(" ")
        sent = request.method, request.path, request.query, request.headers
        if scheme.lower() == "bearer" and proof.startswith(f"{_MARK}amk"):
            try:
                key_id, token = self._directory.keys.open(proof.removeprefix(_MARK), _PURPOSE).decode().split()
            except KeyUnavailable:
                raise BadSeal("the token's master key has been removed; get a new token") from None
            return Verified((await self._directory.credential(key_id, token)).identity, AuthKind.BEARER, _UNSIGNED)
        if signs_body(request):
            assert isinstance(request.body, bytes)
            return await self._verifier.verify_rest(*sent, request.body, now_s)
        verified = await self._verifier.verify(*sent, now_s)
        check_body(request, verified.payload)
        return verified


def signs_body(request: Request) -> bool:
    """Return whether a request's signature can be verified only after its body has been read.

    This is true of SigV4 for any service other than S3, because no header declares the body's digest.
    """
    proof = request.header(b"authorization") or ""
    return "/aws4_request" in proof and "/s3/aws4_request" not in proof


def _client_of(request: Request, form: dict[str, str]) -> tuple[str, str]:
    scheme, _, proof = (request.header(b"authorization") or "").partition(" ")
    if scheme.lower() == "basic":
        with suppress(ValueError):
            key_id, secret = base64.b64decode(proof).decode().split(":", 1)
            return unquote(key_id), unquote(secret)
    return form.get("client_id", ""), form.get("client_secret", "")
