"""The keys that conditions and variables of policies can name, and where their values in a request come from. Pure.

A negated condition on a key that is never set would always be true. So a policy that names a key of our services which
we do not know is refused when it is put.
"""

import math
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final

import msgspec

Context = Mapping[str, str | tuple[str, ...]]
"""A request's values by condition key, in lower case. Keys without a value are absent."""

_S3_HEADERS: Final = """
    if-match if-none-match x-amz-acl x-amz-content-sha256 x-amz-grant-full-control x-amz-grant-read x-amz-grant-read-acp
    x-amz-grant-write x-amz-grant-write-acp x-amz-metadata-directive x-amz-object-ownership x-amz-bucket-namespace
    x-amz-server-side-encryption x-amz-server-side-encryption-aws-kms-key-id
    x-amz-server-side-encryption-customer-algorithm x-amz-storage-class x-amz-website-redirect-location
"""
_FROM_HEADERS: Final = {
    "referer": "aws:referer",
    "user-agent": "aws:useragent",
    **{name: f"s3:{name}" for name in _S3_HEADERS.split()},
    **{f"x-amz-object-lock-{name}": f"s3:object-lock-{name}" for name in ("mode", "retain-until-date", "legal-hold")},
}
COPY_SOURCE: Final = "s3:x-amz-copy-source"
_RETENTION_DAYS: Final = "s3:object-lock-remaining-retention-days"
EXISTING_TAG: Final = "s3:existingobjecttag/"
REQUESTED_TAG: Final = "s3:requestobjecttag"
_FROM_QUERY: Final = {
    "s3:delimiter": "delimiter",
    "s3:max-keys": "max-keys",
    "s3:prefix": "prefix",
    "s3:versionid": "versionId",
}
VARYING: Final = ("s3:if-match", "s3:versionid", EXISTING_TAG)
"""The keys whose values may differ between the objects of one request."""
_FROM_CONNECTION: Final = frozenset(
    {"aws:currenttime", "aws:epochtime", "aws:securetransport", "aws:sourceip", "s3:authtype"}
)
KEYS: Final = (
    frozenset(_FROM_HEADERS.values()) | frozenset(_FROM_QUERY) | _FROM_CONNECTION | {COPY_SOURCE, _RETENTION_DAYS}
)
"""The keys that `context` sets."""
_OF_CALLER_AND_RESOURCE: Final = """
    aws:federatedprovider aws:multifactorauthpresent aws:principalaccount aws:principalarn aws:principalisawsservice
    aws:principaltag/ aws:principaltype aws:requesttag/ aws:resourceaccount aws:resourcetag/ aws:sourceidentity
    aws:tagkeys aws:tokenissuetime aws:userid aws:viaawsservice iam:permissionsboundary iam:policyarn iam:resourcetag/
    s3:existingobjecttag/ s3:requestobjecttag/ s3:requestobjecttagkeys s3:resourceaccount sts:durationseconds
    sts:externalid sts:rolesessionname sts:sourceidentity sts:transitivetagkeys aws:username
"""
_NEVER_SET: Final = """
    aws:calledvia aws:multifactorauthage aws:principalorgid aws:sourceaccount aws:sourcearn aws:sourcevpc aws:sourcevpce
    aws:vpcsourceip iam:awsservicename iam:passedtoservice
"""
"""Keys that AWS does not set either without MFA, organisations, VPCs and services that act for a caller."""
_KNOWN: Final = KEYS.union(_OF_CALLER_AND_RESOURCE.split(), _NEVER_SET.split())


def is_known(key: str) -> bool:
    """Whether a policy may name this key. Other services, and the issuers of web identities, define their own."""
    name, slash, _ = key.partition("/")
    return name + slash in _KNOWN if key.startswith(("aws:", "s3:", "iam:", "sts:", "iceberg:")) else ":" in key


class RequestProperties(msgspec.Struct, frozen=True):
    """The properties of a request that conditions can test.

    Names of headers are in lower case. `auth_type` is S3's, such as REST-HEADER, REST-QUERY-STRING or POST; it is
    None for anonymous requests. `copy_source` is `bucket/key`, however the header spells it. `more` has
    the keys that only some operations set.
    """

    source_ip: str
    is_tls: bool
    at_s: int
    headers: Mapping[str, str]
    query: Mapping[str, str]
    auth_type: str | None = None
    copy_source: str | None = None
    more: Context | None = None


def context(properties: RequestProperties) -> Context:
    """The values of the keys that describe the request itself."""
    values: dict[str, str | tuple[str, ...] | None] = {
        "aws:currenttime": iso_time(properties.at_s),
        "aws:epochtime": str(properties.at_s),
        "aws:securetransport": "true" if properties.is_tls else "false",
        "aws:sourceip": properties.source_ip,
        "s3:authtype": properties.auth_type,
        COPY_SOURCE: properties.copy_source,
        _RETENTION_DAYS: _retention_days(properties),
        **{_FROM_HEADERS[name]: value for name, value in properties.headers.items() if name in _FROM_HEADERS},
        **{key: properties.query.get(name) for key, name in _FROM_QUERY.items()},
        **(properties.more or {}),
    }
    return {key: value for key, value in values.items() if value is not None}


def _retention_days(properties: RequestProperties) -> str | None:
    """The length of the requested retention in days, rounded up."""
    if (text := properties.headers.get("x-amz-object-lock-retain-until-date")) is None:
        return None
    try:
        until = datetime.fromisoformat(text)
    except ValueError:
        return None  # the request is refused for that
    until_s = int(until.replace(tzinfo=until.tzinfo or UTC).timestamp())
    return str(math.ceil((until_s - properties.at_s) / 86_400))


def of_tags(prefix: str, tags: Mapping[str, str]) -> Context:
    """Tags as keys with a prefix. Tags whose names differ only in case become one key with several values."""
    values: dict[str, tuple[str, ...]] = {}
    for name, value in tags.items():
        key = prefix + name.lower()
        values[key] = (*values.get(key, ()), value)
    return {key: found[0] if len(found) == 1 else found for key, found in values.items()}


@lru_cache(maxsize=4)
def iso_time(at_s: int) -> str:
    """Seconds since the epoch in the format of ISO 8601."""
    return datetime.fromtimestamp(at_s, UTC).isoformat()
