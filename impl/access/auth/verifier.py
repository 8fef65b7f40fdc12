"""Authentication of requests. This is the only place where claimed credentials become a verified identity."""

import hashlib
import hmac
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from enum import StrEnum
from typing import Final, Literal
from urllib.parse import quote, unquote

import msgspec
from prometheus_client import Metric
from prometheus_client.registry import Collector

from impl.access.auth import version_2
from impl.access.auth.claim import ONLY_SIGV4, SignedCredentials, header_claim, header_time, is_presigned, query_claim
from impl.access.auth.payload import UNSIGNED, Payload, declared_payload, payload_of
from impl.access.auth.signing import (
    ALGORITHM,
    QUERY_SERVICES,
    SERVICE,
    ChunkChain,
    Pairs,
    SigningKeys,
    canonical_pairs,
    canonical_path,
    canonical_request,
    fits,
    string_to_sign,
)
from impl.access.credentials import ANONYMOUS, Credential, Identity, KeyRing
from impl.access.denials import Denied
from impl.access.iam.directory import Directory
from impl.access.policy_conditions import Signature
from impl.access.principal import LookUpLoan, UncheckedLoan
from impl.base import metrics
from impl.base.environment import Clock
from impl.base.s3_errors import (
    AccessDenied,
    InvalidAccessKeyId,
    InvalidArgument,
    InvalidRequest,
    InvalidToken,
    RequestExpired,
    RequestTimeTooSkewed,
    SignatureDoesNotMatch,
)

SAMPLE_EVERY: Final = 61
"""The number of requests for each one whose verification is timed.

The number is prime, so that if a client repeats a short cycle of requests, each of them is eventually sampled.
"""

Stage = Literal["parse", "validate", "credential", "signature"]

SKEW_S: Final = 15 * 60
REST_SERVICES: Final = ("execute-api", "glue", "s3tables")
SIMPLE_KEY: Final = b"x-access-key"
SIMPLE_SECRET: Final = b"x-secret-key"
BEARER: Final = b"bearer "
AT_SEQ: Final = b"x-amberio-at-seq"
"""The header that reads an object as of an earlier sequence number of the log.

The header must be signed. Otherwise a presigned URL would expose the whole history of its key.
"""
_TOKEN: Final = b"x-amz-security-token"


class StageTimes(Collector):
    """A Prometheus collector that times the stages of signature verification for a sample of the requests."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._requests = 0
        self._times = defaultdict[tuple[str], metrics.Distribution](metrics.SIGV4_STAGE_SECONDS.series)

    def begin(self) -> Callable[[Stage], None]:
        """Start timing a request, and return the function to call at the end of each stage.

        The function does nothing unless the request is in the sample.
        """
        self._requests += 1
        return self._stopwatch() if self._requests % SAMPLE_EVERY == 1 else _untimed

    def collect(self) -> Iterator[Metric]:
        """Yield the histogram of the durations of the verification stages."""
        yield metrics.SIGV4_STAGE_SECONDS.by(self._times)

    def _stopwatch(self) -> Callable[[Stage], None]:
        began_s = self._clock.monotonic_s()

        def passed(stage: Stage) -> None:
            nonlocal began_s
            self._times[stage,].add(self._clock.monotonic_s() - began_s)
            began_s = self._clock.monotonic_s()

        return passed


def _untimed(stage: Stage) -> None:
    """Do nothing. This is the stage callback of requests that are not sampled."""


class AuthKind(StrEnum):
    """The way in which a request was authenticated. The values are those of the condition key s3:authType."""

    ANONYMOUS = ""
    HEADER = "REST-HEADER"
    QUERY = "REST-QUERY-STRING"
    FORM = "POST"
    SIMPLE = "SIMPLE"
    BEARER = "BEARER"


class Verified(msgspec.Struct, frozen=True):
    """The result of authenticating a request: the sender, the method, and the checks that the body must still pass.

    `algorithm` is the signature's algorithm, or None without a signature. `signed_at_s` is in seconds since 1970. It is
    0 for Signature Version 2, which does not say when a URL or a form was signed, so such a signature exceeds every
    limit on its age.
    """

    identity: Identity
    kind: AuthKind
    payload: Payload
    algorithm: str | None = None
    signed_at_s: int = 0

    @property
    def signature(self) -> Signature | None:
        """The facts about the authentication that policy conditions can test, or None for an anonymous request."""
        if self.kind is AuthKind.ANONYMOUS:
            return None
        signed_at_s = self.signed_at_s if self.kind in (AuthKind.QUERY, AuthKind.FORM) else None
        return Signature(self.kind, self.algorithm, self.payload.sha256 or self.payload.kind, signed_at_s)


class Verifier:
    """The authenticator of requests. It always uses the current keys, so a revoked key is refused immediately.

    Args:
        keys: The keys of the credentials file.
        region: The only region that an S3 signature may name, or None to allow any.
        simple_keys: Whether to accept plain-text credentials in the headers x-access-key and x-secret-key.
        signature_v2: Whether to accept Signature Version 2, provided that `verify` is given a resource.
        directory: The keys and sessions of IAM, or None if only the credentials file is used.
        look_up_loan: The function that checks each use of a lent session. Without it, such a session may do nothing.
    """

    def __init__(
        self,
        keys: KeyRing,
        region: str | None,
        clock: Clock,
        simple_keys: bool = False,
        signature_v2: bool = True,
        directory: Directory | None = None,
        look_up_loan: LookUpLoan | None = None,
    ) -> None:
        self._look_up_loan = look_up_loan
        self.directory = directory
        self.keys = keys
        self.stages = StageTimes(clock)
        self.region = region
        self._simple_keys = simple_keys
        self._signature_v2 = signature_v2
        self._signing_keys = SigningKeys()

    async def verify(
        self,
        method: str,
        path: str,
        query: str,
        headers: Mapping[bytes, bytes],
        now_s: float,
        resource: str | None = None,
    ) -> Verified:
        """Authenticate a request by its signature, presigned URL, bearer token or plain-text key.

        A request without credentials is not an error, and gets the anonymous identity. The body is not checked here:
        the caller must check it against the result's `payload`. Errors from reading an IAM account propagate.

        Args:
            path: The path as it was sent: percent-encoded, with one character for each byte.
            query: The query string, in the same form.
            headers: The headers by lower-case name. Repeated headers are joined with ",".
            now_s: The current time in seconds since 1970.
            resource: The path that Signature Version 2 signs, which includes the bucket even if the host names it. None
                refuses version 2.

        Raises:
            S3Error: The credentials are malformed, unknown, expired or wrong.
        """
        pairs = canonical_pairs(query)
        presigned = bool(pairs) and is_presigned(pairs)
        if b"authorization" in headers:
            if presigned or (self._simple_keys and SIMPLE_KEY in headers):
                raise InvalidArgument(
                    "Only one auth mechanism allowed: the Authorization header, a presigned URL, or keys"
                )
            if headers[b"authorization"][: len(BEARER)].lower() == BEARER:
                payload = payload_of(declared_payload(headers), headers.get(b"content-encoding", b""), None)
                return Verified(self._bearer(headers[b"authorization"]), AuthKind.BEARER, payload)
            if headers[b"authorization"].startswith(version_2.SCHEME):
                second = version_2.header_claim(headers[b"authorization"])
                return await self._signed_v2(AuthKind.HEADER, second, method, resource, query, headers, now_s)
            return await self._signed(AuthKind.HEADER, method, path, pairs, headers, now_s)
        if presigned:
            return await self._signed(AuthKind.QUERY, method, path, pairs, headers, now_s)
        if pairs and version_2.is_presigned(arguments := version_2.arguments_of(query)):
            second = version_2.query_claim(arguments)
            return await self._signed_v2(AuthKind.QUERY, second, method, resource, query, headers, now_s)
        payload = payload_of(declared_payload(headers), headers.get(b"content-encoding", b""), None)
        if SIMPLE_KEY in headers or SIMPLE_SECRET in headers:
            return Verified(await self._simple(headers), AuthKind.SIMPLE, payload)
        return Verified(ANONYMOUS, AuthKind.ANONYMOUS, payload)

    async def verify_query(
        self, method: str, query: str, headers: Mapping[bytes, bytes], body: bytes, now_s: float
    ) -> Identity:
        """Authenticate a request to the IAM or STS API, and return its sender, who may be `ANONYMOUS`.

        These signatures always cover the body, and may name any region. Arguments and errors are as for `verify`.
        """
        pairs, digest = canonical_pairs(query), hashlib.sha256(body).hexdigest()
        if headers.get(b"authorization", b"")[: len(BEARER)].lower() == BEARER:
            return self._bearer(headers[b"authorization"])
        if b"authorization" in headers:
            claim = header_claim(headers, digest)
        elif is_presigned(pairs):
            claim, pairs = msgspec.structs.replace(query_claim(pairs, headers), payload=digest), _signed_pairs(pairs)
        else:
            return await self._simple(headers) if SIMPLE_KEY in headers else ANONYMOUS
        if claim.scope.service not in QUERY_SERVICES:
            raise SignatureDoesNotMatch(f"Credential should be scoped to correct service: one of {QUERY_SERVICES}")
        _check_time(claim, now_s)
        _check_headers(claim, headers)
        credential = await self.credential(claim.access_key_id, _token(pairs, headers))
        self._check_signature(credential, claim, _texts(claim, method, "/", pairs, headers))
        return credential.identity

    async def verify_rest(
        self, method: str, path: str, query: str, headers: Mapping[bytes, bytes], body: bytes, now_s: float
    ) -> Verified:
        """Authenticate a request to the table catalog by its Signature Version 4 Authorization header.

        The signature must cover the body and name one of `REST_SERVICES`, in any region. Unlike S3's clients, these
        clients encode the path twice for signing. Arguments and errors are as for `verify`.
        """
        claim, pairs = header_claim(headers, hashlib.sha256(body).hexdigest()), canonical_pairs(query)
        if claim.scope.service not in REST_SERVICES:
            raise SignatureDoesNotMatch(f"Credential should be scoped to correct service: one of {REST_SERVICES}")
        _check_time(claim, now_s)
        _check_headers(claim, headers)
        credential = await self.credential(claim.access_key_id, _token(pairs, headers))
        self._check_signature(credential, claim, _texts(claim, method, quote(path), pairs, headers))
        return Verified(credential.identity, AuthKind.HEADER, payload_of(claim.payload, b"", None), ALGORITHM)

    async def check_secret(self, access_key_id: str, secret: str, token: str = "") -> Identity:
        """Authenticate a secret that was sent in plain text, and return the identity of its key.

        Args:
            token: The session token, or "" for a long-term key.

        Raises:
            AccessDenied: The secret is wrong.
            InvalidAccessKeyId: The key is unknown or inactive.
            InvalidToken: The session token is invalid or revoked.
            ExpiredToken: The session has expired.
        """
        credential = await self.credential(access_key_id, token)
        if not hmac.compare_digest(credential.secret.encode(), secret.encode(errors="surrogatepass")):
            raise AccessDenied("x-secret-key is not the secret of x-access-key")
        return credential.identity

    def add_reference(self, error: Exception, request_id: str) -> None:
        """If `error` is a `Denied`, attach the encrypted reference by which the denial can be explained later."""
        if isinstance(error, Denied) and self.directory is not None:
            error.add_reference(self.directory.keys.keys, request_id)

    async def check(self, claim: SignedCredentials, texts: Iterable[bytes], token: str = "") -> tuple[Identity, bytes]:
        """Verify a version 4 signature for S3, and return the signer's identity and the signing key.

        The time of the signature is not checked. A wrong service or region raises `claim.malformed`.

        Args:
            texts: The UTF-8 strings that the client may have signed. One of them must match.
            token: The session token, or "" for a long-term key.

        Raises:
            SignatureDoesNotMatch: The signature matches none of the texts.
            InvalidAccessKeyId: The key is unknown or inactive.
            InvalidToken: The session token is invalid or revoked.
            ExpiredToken: The session has expired.
        """
        self._check_scope(claim)
        credential = await self.credential(claim.access_key_id, token)
        return credential.identity, self._check_signature(credential, claim, texts)

    def _check_scope(self, claim: SignedCredentials) -> None:
        if claim.scope.service != SERVICE:
            raise claim.malformed(
                f"the credential's service is {claim.scope.service[:40]!r}; this endpoint belongs to {SERVICE!r}"
            )
        if self.region is not None and claim.scope.region != self.region:
            raise claim.malformed(
                f"the region {claim.scope.region[:64]!r} is wrong; expecting {self.region!r}", Region=self.region
            )

    def _check_signature(self, credential: Credential, claim: SignedCredentials, texts: Iterable[bytes]) -> bytes:
        key = self._signing_keys.get(credential, claim.scope)
        tried = []
        for text in texts:
            if fits(key, text, claim.signature):
                break
            tried.append(text)
        else:
            raise SignatureDoesNotMatch(AWSAccessKeyId=claim.access_key_id, StringToSign=tried[0].decode()[:2048])
        self._signing_keys.keep(credential, claim.scope, key)
        return key

    async def check_v2(self, claim: version_2.Version2Credentials, texts: Sequence[bytes], token: str = "") -> Identity:
        """Verify that a version 2 signature matches one of `texts`, and return the signer's identity.

        The errors are those that `check` lists, and `InvalidRequest` if Signature Version 2 is disabled.
        """
        if not self._signature_v2:
            raise InvalidRequest(ONLY_SIGV4)
        credential = await self.credential(claim.access_key_id, token)
        if not any(version_2.fits(credential.secret, text, claim.signature) for text in texts):
            shown = texts[0].decode("latin-1")[:2048]
            raise SignatureDoesNotMatch(AWSAccessKeyId=claim.access_key_id[:128], StringToSign=shown)
        return credential.identity

    async def _signed(
        self, kind: AuthKind, method: str, path: str, pairs: Pairs, headers: Mapping[bytes, bytes], now_s: float
    ) -> Verified:
        passed = self.stages.begin()
        if kind is AuthKind.HEADER:
            claim = header_claim(headers)
        else:
            claim, pairs = query_claim(pairs, headers), _signed_pairs(pairs)
        passed("parse")
        _check_time(claim, now_s)
        _check_headers(claim, headers)
        self._check_scope(claim)
        passed("validate")
        credential = await self.credential(claim.access_key_id, _token(pairs, headers))
        passed("credential")
        key = self._check_signature(credential, claim, _texts(claim, method, path, pairs, headers))
        passed("signature")
        chain = None
        if claim.payload.startswith("STREAMING"):
            chain = ChunkChain(key, claim.timestamp, claim.scope, claim.signature)
        payload = payload_of(claim.payload, headers.get(b"content-encoding", b""), chain)
        return Verified(credential.identity, kind, payload, ALGORITHM, claim.time_s)

    async def _signed_v2(
        self,
        kind: AuthKind,
        claim: version_2.Version2Credentials,
        method: str,
        resource: str | None,
        query: str,
        headers: Mapping[bytes, bytes],
        now_s: float,
    ) -> Verified:
        if resource is None or not self._signature_v2:
            raise InvalidRequest(ONLY_SIGV4)
        if AT_SEQ in headers:
            raise AccessDenied(f"Signature Version 2 cannot cover {AT_SEQ.decode()}; sign the request with SigV4")
        if claim.expires_s is None:
            timestamp, time_s = header_time(headers)
            _check_skew(timestamp, time_s, now_s)
        elif now_s > claim.expires_s:
            raise RequestExpired(Expires=_iso(claim.expires_s), ServerTime=_iso(now_s))
        texts = [
            version_2.string_to_sign(method, version_text, query, headers, claim)
            for version_text in version_2.spellings(resource)
        ]
        identity = await self.check_v2(claim, texts, _token(canonical_pairs(query), headers))
        payload = payload_of(declared_payload(headers), headers.get(b"content-encoding", b""), None)
        return Verified(identity, kind, payload, version_2.ALGORITHM)

    def _bearer(self, authorization: bytes) -> Identity:
        credential = self.keys.keys.find_token(authorization[len(BEARER) :].strip().decode("latin-1"))
        if credential is None:
            raise AccessDenied("the bearer token does not belong to any access key")
        return credential.identity

    async def _simple(self, headers: Mapping[bytes, bytes]) -> Identity:
        if not self._simple_keys:
            raise AccessDenied("x-access-key and x-secret-key are not enabled here; sign the request with SigV4")
        key, secret = (headers.get(name, b"").decode("latin-1") for name in (SIMPLE_KEY, SIMPLE_SECRET))
        return await self.check_secret(key, secret, _token([], headers))

    async def credential(self, access_key_id: str, token: str) -> Credential:
        """Return the secret and the current rights of a key or session. Raises as `Directory.credential` does."""
        if not token and (credential := self.keys.keys.find(access_key_id)) is not None:
            return credential
        if self.directory is None:
            raise InvalidToken() if token else InvalidAccessKeyId(AWSAccessKeyId=access_key_id[:128])
        credential = await self.directory.credential(access_key_id, token)
        if token and self._look_up_loan and isinstance(loan := credential.identity.principal.loan, UncheckedLoan):
            return credential.with_loan(await self._look_up_loan(loan.terms))
        return credential


def _token(pairs: Pairs, headers: Mapping[bytes, bytes]) -> str:
    """Return the session token from the headers or else the query, or "" if there is none."""
    if _TOKEN in headers:
        return headers[_TOKEN].decode("latin-1")
    for name, value in pairs:
        if name.lower() == "x-amz-security-token":
            return unquote(value)
    return ""


def _signed_pairs(pairs: Pairs) -> Pairs:
    return [pair for pair in pairs if pair[0] != "X-Amz-Signature"]


def _texts(
    claim: SignedCredentials, method: str, path: str, pairs: Pairs, headers: Mapping[bytes, bytes]
) -> Iterator[bytes]:
    """Yield the strings that the client may have signed: with the canonical path, and with the path as it was sent.

    Both are needed because the canonical form turns `%2F` into `/`, while some clients sign exactly what they send.
    """
    payload = (claim.payload or UNSIGNED).encode("latin-1")
    strict = canonical_path(path)
    for form in (strict, path):
        canonical = canonical_request(method, form, pairs, claim.signed, headers, payload)
        yield string_to_sign(claim.timestamp, claim.scope, canonical)
        if path == strict or not (path.isascii() and path.isprintable()):
            return


def _check_time(claim: SignedCredentials, now_s: float) -> None:
    ahead_s = claim.time_s - now_s
    if claim.expires_s is None:
        _check_skew(claim.timestamp, claim.time_s, now_s)
    elif ahead_s > SKEW_S:
        raise AccessDenied("Request is not valid yet", ServerTime=_iso(now_s))
    elif -ahead_s > claim.expires_s:
        expires = _iso(claim.time_s + claim.expires_s)
        raise RequestExpired(Expires=expires, ServerTime=_iso(now_s))


def _check_skew(timestamp: str, time_s: float, now_s: float) -> None:
    if abs(time_s - now_s) > SKEW_S:
        raise RequestTimeTooSkewed(
            RequestTime=timestamp, ServerTime=_iso(now_s), MaxAllowedSkewMilliseconds=SKEW_S * 1000
        )


def _iso(time_s: float) -> str:
    return datetime.fromtimestamp(time_s, UTC).isoformat(timespec="seconds").replace("+00:00", "Z")


def _check_headers(claim: SignedCredentials, headers: Mapping[bytes, bytes]) -> None:
    """Check that all signed headers are present, and that all are signed that must be: host, x-amz-* and AT_SEQ."""
    signed = claim.signed
    for name in signed:
        if name not in headers:
            raise SignatureDoesNotMatch(
                f"the header {name.decode('latin-1')[:80]!r} was signed, but is not in the request"
            )
    unsigned = [name for name in headers if name not in signed and (name[:6] == b"x-amz-" or name == AT_SEQ)]
    if b"host" not in signed:
        unsigned.append(b"host")
    if unsigned:
        raise AccessDenied(
            "There were headers present in the request which were not signed",
            HeadersNotSigned=", ".join(name.decode("latin-1") for name in unsigned),
        )
