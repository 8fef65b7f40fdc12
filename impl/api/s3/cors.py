"""CORS: applies a bucket's rules to preflight requests, and adds CORS headers to every other response.

The first matching rule applies (Fetch standard, CORS protocol; S3's CORSConfiguration). No credentials are needed:
whether a page may read a response is independent of whether its request was authorised, and pages must be able to
read refusals too.
"""

from collections.abc import Callable, Sequence
from typing import Final

from impl.api.http.exchange import HeaderPairs, Request, Response
from impl.api.http.headers import HEADER_NAME
from impl.base.errors import AmberioError
from impl.base.s3_errors import BadRequest, CorsForbidden, InvalidRequest, MalformedXML
from impl.services.buckets.service import Buckets
from impl.services.rules.bucket import CorsRule

METHODS: Final = ("GET", "PUT", "POST", "DELETE", "HEAD")
ID_CHARS_MAX: Final = 255
PATTERNS_MAX: Final = 1000
"""The maximum number of AllowedOrigin and AllowedHeader entries in all rules of a bucket.

The number is limited because anyone's preflight request is compared with all of them.
"""
REQUESTED_HEADERS_MAX: Final = 100

_VARY: Final = ("vary", "Origin, Access-Control-Request-Headers, Access-Control-Request-Method")


def check_rules(rules: Sequence[CorsRule]) -> None:
    """Validate a bucket's CORS rules. Raise MalformedXML or InvalidRequest for rules that S3 would refuse."""
    patterns = sum(len(rule.allowed_origins) + len(rule.allowed_headers) for rule in rules)
    if patterns > PATTERNS_MAX:
        raise InvalidRequest(f"The rules have {patterns} AllowedOrigin and AllowedHeader; use up to {PATTERNS_MAX}.")
    for rule in rules:
        if not rule.allowed_origins or not rule.allowed_methods:
            raise MalformedXML(f"{MalformedXML.message}: a CORSRule needs an AllowedOrigin and an AllowedMethod")
        for method in rule.allowed_methods:
            if method not in METHODS:
                raise InvalidRequest(
                    f"Found unsupported HTTP method in CORS config. Unsupported method is {method[:80]}"
                )
        for origin in rule.allowed_origins:
            if origin.count("*") > 1:
                raise InvalidRequest(f'AllowedOrigin "{origin[:200]}" can not have more than one wildcard.')
        for header in rule.allowed_headers:
            if header.count("*") > 1:
                raise InvalidRequest(f'AllowedHeader "{header[:200]}" can not have more than one wildcard.')
            if not HEADER_NAME.fullmatch(header):
                raise InvalidRequest(f'AllowedHeader "{header[:200]}" is not the name of a header.')
        for header in rule.expose_headers:
            if "*" in header or not HEADER_NAME.fullmatch(header):
                raise InvalidRequest(f'ExposeHeader "{header[:200]}" is not the name of a header.')
        if rule.id is not None and len(rule.id) > ID_CHARS_MAX:
            raise InvalidRequest(f"The ID of a CORSRule has {len(rule.id)} characters; use up to {ID_CHARS_MAX}.")


def actual(rules: Sequence[CorsRule], origin: str | None, method: str) -> HeaderPairs:
    """Return the CORS headers for the response to an ordinary request, from the first rule that matches.

    `origin` is the request's Origin header. The result is empty if there is no such header or there are no rules, and
    has only Vary if no rule matches.
    """
    if not origin or not rules:
        return ()
    for rule in rules:
        if (allowed := _matching_origin(rule, origin)) and method in rule.allowed_methods:
            return _granted(rule, allowed, origin)
    return (_VARY,)


def preflight(rules: Sequence[CorsRule], origin: str | None, method: str | None, headers: str | None) -> HeaderPairs:
    """Return the response headers for a CORS preflight request, from the first rule that allows it.

    `origin`, `method` and `headers` are the values of Origin, Access-Control-Request-Method and
    Access-Control-Request-Headers.

    Raises:
        BadRequest: The origin is missing, the method is invalid, or too many headers are named.
        CorsForbidden: No rule allows the request.
    """
    if not origin:
        raise BadRequest("Insufficient information. Origin request header needed.")
    if method not in METHODS:
        raise BadRequest(f"Invalid Access-Control-Request-Method: {method[:80] if method else 'null'}")
    if not rules:
        raise CorsForbidden("CORSResponse: CORS is not enabled for this bucket.", Method=method)
    names = [name.strip().lower() for name in (headers or "").split(",") if name.strip()]
    if len(names) > REQUESTED_HEADERS_MAX:
        raise BadRequest(
            f"Access-Control-Request-Headers has {len(names)} names; up to {REQUESTED_HEADERS_MAX} are read"
        )
    for rule in rules:
        allowed = _matching_origin(rule, origin)
        if allowed and method in rule.allowed_methods and all(_allows_header(rule, name) for name in names):
            allowed_names = (("access-control-allow-headers", ", ".join(names)),) if names else ()
            return _granted(rule, allowed, origin) + allowed_names
    raise CorsForbidden(
        "CORSResponse: This CORS request is not allowed. This is usually because the evaluation of Origin, request "
        "method / Access-Control-Request-Method or Access-Control-Request-Headers are not allowed by the resource's "
        "CORS spec.",
        Method=method,
    )


def _granted(rule: CorsRule, allowed: str, origin: str) -> HeaderPairs:
    is_any = allowed == "*"
    headers = [
        ("access-control-allow-origin", "*" if is_any else origin),
        ("access-control-allow-methods", ", ".join(rule.allowed_methods)),
    ]
    if rule.expose_headers:
        headers.append(("access-control-expose-headers", ", ".join(rule.expose_headers)))
    if rule.max_age_s is not None:
        headers.append(("access-control-max-age", str(rule.max_age_s)))
    if not is_any:
        headers.append(("access-control-allow-credentials", "true"))
    return (*headers, _VARY)


def _matching_origin(rule: CorsRule, origin: str) -> str | None:
    return next((pattern for pattern in rule.allowed_origins if _matches(pattern, origin)), None)


def _allows_header(rule: CorsRule, name: str) -> bool:
    return bool(HEADER_NAME.fullmatch(name)) and any(_matches(one.lower(), name) for one in rule.allowed_headers)


def _matches(pattern: str, text: str) -> bool:
    """Return whether a text matches a pattern with at most one `*`, which stands for zero or more characters."""
    before, star, after = pattern.partition("*")
    if not star:
        return pattern == text
    return len(text) >= len(before) + len(after) and text.startswith(before) and text.endswith(after)


class CrossOrigin:
    """The CORS protocol for all buckets. `bucket_of` finds the bucket that a request names, if any."""

    def __init__(self, buckets: Buckets, bucket_of: Callable[[Request], str | None]) -> None:
        self._buckets = buckets
        self._bucket_of = bucket_of

    async def preflight(self, request: Request) -> Response:
        """Return the response to an OPTIONS request, according to the CORS rules of its bucket.

        Raises:
            BadRequest: The request is not a valid preflight.
            CorsForbidden: There is no such bucket, or none of its rules allows the request.
        """
        if (name := self._bucket_of(request)) is None:
            raise CorsForbidden("CORSResponse: CORS is not enabled for this bucket.", Method=request.method)
        if (bucket := await self._buckets.find(name)) is None:
            raise CorsForbidden("CORSResponse: Bucket not found", Method=request.method)
        names = (b"origin", b"access-control-request-method", b"access-control-request-headers")
        return Response(200, _titled(preflight(bucket.documents.cors, *map(request.header, names))))

    async def headers(self, request: Request) -> HeaderPairs:
        """Return the CORS headers to add to the response to a request other than a preflight.

        The result is empty if the request has no Origin header, or if its bucket has no rules or cannot be read.
        """
        origin = request.header(b"origin")
        if origin is None or request.method == "OPTIONS" or request.refusal is not None:
            return ()
        try:
            bucket = self._bucket_of(request)
            rules = (await self._buckets.require(bucket)).documents.cors if bucket is not None else ()
        except AmberioError:
            return ()  # without rules no page may read the response; the response itself reports the error
        return _titled(actual(rules, origin, request.method))


def _titled(headers: HeaderPairs) -> HeaderPairs:
    return tuple((name.title(), value) for name, value in headers)
