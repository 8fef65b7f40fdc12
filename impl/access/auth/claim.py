"""Parsing of the Signature Version 4 fields in an Authorization header or a query. Nothing is verified here."""

import re
from collections.abc import Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Final
from urllib.parse import unquote

import msgspec

from impl.access.auth.payload import declared_payload
from impl.access.auth.signing import ALGORITHM, SERVICE, TERMINATOR, Pairs, Scope
from impl.base.memoize import memoize
from impl.base.s3_errors import (
    AccessDenied,
    AuthorizationHeaderMalformed,
    AuthorizationQueryParametersError,
    InvalidArgument,
    InvalidRequest,
    S3Error,
)

EXPIRES_S_MAX: Final = 7 * 24 * 3600
CREDENTIAL_CHARACTERS_MAX: Final = 256
_BEFORE_SIGNATURE: Final = re.compile(rf"{ALGORITHM} +Credential=([^ ,]+) *, *SignedHeaders=([^ ,]+) *, *Signature")
SIGNATURE: Final = re.compile(r"[0-9a-f]{64}")
_TIMESTAMP: Final = re.compile(r"([0-9]{4})([0-9]{2})([0-9]{2})T([0-9]{2})([0-9]{2})([0-9]{2})Z")
_EXPIRES: Final = re.compile(r"[0-9]{1,9}")
_NAMES: Final = ("Algorithm", "Credential", "Date", "Expires", "SignedHeaders", "Signature")
_QUERY_NAMES: Final = frozenset(f"X-Amz-{name}" for name in _NAMES)
_QUERY_PAYLOAD: Final = "X-Amz-Content-Sha256"
ONLY_SIGV4: Final = (
    f"The authorization mechanism you have provided is not supported. Please use {ALGORITHM}. In boto3: "
    "Config(signature_version='s3v4'); with the AWS CLI: aws configure set default.s3.signature_version s3v4; in the "
    "configuration of s3cmd: signature_v2 = False"
)
"""The error message for an unsupported signature version, with settings for clients that default to version 2."""


class SignedCredentials(msgspec.Struct, frozen=True):
    """The Signature Version 4 fields of a request, parsed but not yet verified.

    Attributes:
        timestamp: The time of signing, as YYYYMMDDTHHMMSSZ.
        time_s: The time of signing, in seconds since 1970.
        signed: The lower-case names of the signed headers, in signing order.
        payload: The value of x-amz-content-sha256. A presigned URL may omit it, which gives "".
        malformed: The class of the error to raise if the scope is wrong.
        expires_s: The number of seconds for which a presigned URL is valid, or None for an Authorization header.
    """

    access_key_id: str
    scope: Scope
    timestamp: str
    time_s: int
    signed: tuple[bytes, ...]
    signature: str
    payload: str
    malformed: type[S3Error]
    expires_s: int | None = None


def header_claim(headers: Mapping[bytes, bytes], body_sha256: str = "") -> SignedCredentials:
    """Parse a request's Signature Version 4 Authorization header, without verifying the signature.

    Args:
        headers: The request's headers by lower-case name. They must include `authorization`.
        body_sha256: The hexadecimal digest of the body, for services other than S3, which sign it without declaring it.
            If it is "", the header x-amz-content-sha256 is required.

    Raises:
        AuthorizationHeaderMalformed: The header or its credential cannot be parsed.
        AccessDenied: The request has no valid date.
        InvalidRequest: x-amz-content-sha256 is missing, or the header uses another AWS scheme.
        InvalidArgument: The header uses a scheme that is not AWS's.
    """
    text = headers[b"authorization"].decode("latin-1")
    start, _, signature = text.rstrip(" ").rpartition("=")
    if (fields := _fields_in(start)) is None or not SIGNATURE.fullmatch(signature):
        raise _unreadable(text)
    credential, names = fields
    timestamp, time_s = header_time(headers)
    access_key_id, scope = read_credential(credential, timestamp, AuthorizationHeaderMalformed)
    payload = body_sha256 or declared_payload(headers)
    if not payload:
        raise InvalidRequest("Missing required header for this request: x-amz-content-sha256")
    wrong = AuthorizationHeaderMalformed
    return SignedCredentials(access_key_id, scope, timestamp, time_s, names, signature, payload, wrong)


@memoize()
def _fields_in(start: str) -> tuple[str, tuple[bytes, ...]] | None:
    """Return the credential and the signed names in an Authorization header up to its signature, or None.

    A client sends the same text with most of its requests.
    """
    found = _BEFORE_SIGNATURE.fullmatch(start)
    return found and (found[1], tuple(found[2].encode("latin-1").split(b";")))


def _unreadable(text: str) -> S3Error:
    """Return the error for an Authorization header that is not valid Signature Version 4.

    The error never quotes the header, which may contain a password.
    """
    if text.startswith(f"{ALGORITHM} ") or text == ALGORITHM:
        return AuthorizationHeaderMalformed(
            "the Authorization header cannot be read; it must be "
            f"{ALGORITHM} Credential=KEY/DATE/REGION/{SERVICE}/{TERMINATOR}, SignedHeaders=NAME;NAME, Signature=64 hex"
        )
    if text.startswith("AWS"):
        return InvalidRequest(ONLY_SIGV4)
    return InvalidArgument("Unsupported Authorization Type", ArgumentName="Authorization")


def header_time(headers: Mapping[bytes, bytes]) -> tuple[str, int]:
    """Return the time in the header x-amz-date, or else Date, as (YYYYMMDDTHHMMSSZ, seconds since 1970).

    Raises:
        AccessDenied: The date is missing or invalid.
    """
    date = headers.get(b"x-amz-date") or headers.get(b"date")
    if not date:
        raise AccessDenied("AWS authentication requires a valid Date or x-amz-date header")
    text = date.strip().decode("latin-1")
    time_s = epoch_s(text)
    if time_s is not None:
        return text, time_s
    try:
        moment = parsedate_to_datetime(text)
        moment = moment.replace(tzinfo=UTC) if moment.tzinfo is None else moment.astimezone(UTC)
    except (ValueError, OverflowError, IndexError, TypeError):
        raise AccessDenied("AWS authentication requires a valid Date or x-amz-date header") from None
    return f"{moment:%Y%m%dT%H%M%SZ}", int(moment.timestamp())


def is_presigned(pairs: Pairs) -> bool:
    """Return whether a canonical query has any signature parameter of a URL presigned with version 4."""
    return any(name in _QUERY_NAMES for name, _ in pairs)


def query_claim(pairs: Pairs, headers: Mapping[bytes, bytes]) -> SignedCredentials:
    """Parse the signature parameters in the canonical query of a presigned URL, without verifying them.

    Raises:
        AuthorizationQueryParametersError: A parameter is missing, repeated or invalid.
    """
    wrong = AuthorizationQueryParametersError
    parameters: dict[str, str] = {}
    for name, value in pairs:
        if name in parameters:
            raise wrong(f"{name} is given twice; give it once")
        if name in _QUERY_NAMES or name == _QUERY_PAYLOAD:
            parameters[name] = unquote(value, encoding="latin-1") if "%" in value else value
    if missing := sorted(name for name in _QUERY_NAMES if not parameters.get(name)):
        raise wrong(f"a presigned URL must have {', '.join(missing)}")
    if parameters["X-Amz-Algorithm"] != ALGORITHM:
        raise wrong(f"X-Amz-Algorithm only supports {ALGORITHM}")
    if not SIGNATURE.fullmatch(parameters["X-Amz-Signature"]):
        raise wrong("X-Amz-Signature must be 64 lower-case hex digits")
    timestamp = parameters["X-Amz-Date"]
    time_s = epoch_s(timestamp)
    if time_s is None:
        raise wrong("X-Amz-Date must be in the ISO8601 Long Format yyyyMMdd'T'HHmmss'Z'")
    expires = parameters["X-Amz-Expires"]
    if not _EXPIRES.fullmatch(expires):
        raise wrong("X-Amz-Expires should be a number, not negative")
    if int(expires) > EXPIRES_S_MAX:
        raise wrong(f"X-Amz-Expires must be less than a week (in seconds): use at most {EXPIRES_S_MAX}")
    access_key_id, scope = read_credential(parameters["X-Amz-Credential"], timestamp, wrong)
    names = tuple(parameters["X-Amz-SignedHeaders"].encode("latin-1").split(b";"))
    payload = parameters.get(_QUERY_PAYLOAD) or declared_payload(headers)
    return SignedCredentials(
        access_key_id, scope, timestamp, time_s, names, parameters["X-Amz-Signature"], payload, wrong, int(expires)
    )


def read_credential(text: str, timestamp: str, wrong: type[S3Error]) -> tuple[str, Scope]:
    """Parse `KEY/DATE/REGION/SERVICE/aws4_request`, and return the access key id and the scope.

    Args:
        timestamp: The request's time as YYYYMMDDTHHMMSSZ. DATE must be the same day.
        wrong: The class of the error to raise if the text is malformed or has another date.
    """
    if len(text) > CREDENTIAL_CHARACTERS_MAX:
        raise wrong(f"the credential has more than {CREDENTIAL_CHARACTERS_MAX} characters")
    access_key_id, scope, problem = _split_credential(text)
    if problem:
        raise wrong(problem)
    if scope.date != timestamp[:8]:
        raise wrong(f"the credential's date is {scope.date[:9]!r}; it is not that of the request, {timestamp[:8]!r}")
    return access_key_id, scope


@memoize()
def _split_credential(text: str) -> tuple[str, Scope, str]:
    """Split a credential into its access key id, its scope, and an error message, which is "" if it is valid."""
    access_key_id, *scope = text.rsplit("/", 4)
    if len(scope) != 4 or not access_key_id:
        return "", Scope("", "", ""), f"the credential is mal-formed; use KEY/YYYYMMDD/REGION/{SERVICE}/{TERMINATOR}"
    date, region, service, terminator = scope
    problem = ""
    if terminator != TERMINATOR:
        problem = f"the credential's terminator is {terminator[:40]!r}; it must be {TERMINATOR!r}"
    return access_key_id, Scope.of(date, region, service), problem


def epoch_s(timestamp: str) -> int | None:
    """Convert YYYYMMDDTHHMMSSZ to seconds since 1970; None if it is not a valid time."""
    return _epoch_s(timestamp) if len(timestamp) == 16 else None


@memoize()
def _epoch_s(timestamp: str) -> int | None:
    match = _TIMESTAMP.fullmatch(timestamp)
    if match is None:
        return None
    year, month, day, hour, minute, second = map(int, match.groups())
    try:
        return int(datetime(year, month, day, hour, minute, second, tzinfo=UTC).timestamp())
    except ValueError:
        return None
