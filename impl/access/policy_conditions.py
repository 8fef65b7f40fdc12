"""The request context: the values that the condition keys (`condition_keys.py`) have for one request. Pure.

Every API describes its request as `RequestProperties`, and `context` alone turns these into keys.
"""

import math
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final

import msgspec

from impl.access.condition_keys import is_set_for
from impl.access.names import account_id

Context = Mapping[str, str | tuple[str, ...]]
"""The values of a request's condition keys, by lower-case key name. A key without a value is absent or maps to ()."""

CREATES_OBJECT: Final = "s3:objectcreationoperation"


class ConnectionProperties(msgspec.Struct, frozen=True):
    """The facts about a request's connection and client that policy conditions can test.

    `tls_version` is a number such as "1.3". A field is None if its value is absent or unknown.
    """

    source_ip: str | None
    is_tls: bool
    tls_version: str | None = None
    referer: str | None = None
    user_agent: str | None = None


BACKGROUND: Final = ConnectionProperties(None, is_tls=True)
"""The connection of the server's own jobs, whose requests cross no network."""


class Signature(msgspec.Struct, frozen=True):
    """The facts about a request's authentication that policy conditions such as s3:authType can test.

    `signed_at_s` is in seconds since 1970, and is set only for presigned URLs and forms.
    """

    auth_type: str
    version: str | None
    content_sha256: str
    signed_at_s: int | None = None


class RequestProperties(msgspec.Struct, frozen=True):
    """The facts about a request that policy conditions can test. `connection` is None in IAM's policy simulator.

    `parameters` has the values of the condition keys that depend on the operation. They must come only from inputs on
    which the operation acts, or a client could satisfy a condition by sending a parameter that has no effect.
    """

    at_ms: int
    region: str | None
    connection: ConnectionProperties | None
    signature: Signature | None = None
    parameters: Context = {}

    def with_parameters(self, parameters: Context) -> "RequestProperties":
        """Return a copy in which these values of condition keys are added or replaced."""
        return msgspec.structs.replace(self, parameters={**self.parameters, **parameters})


def context(action: str, properties: RequestProperties, principal: Context, owner: str) -> Context:
    """Return the values of all condition keys that apply to an action in this request.

    Args:
        principal: The condition keys that describe the caller (`Principal.context`).
        owner: The name of the account that owns the resource.
    """
    values: dict[str, str | tuple[str, ...] | None] = {
        "aws:currenttime": iso_time(properties.at_ms // 1000),
        "aws:epochtime": str(properties.at_ms // 1000),
        "aws:requestedregion": properties.region,
        "aws:resourceaccount": account_id(owner),
        "aws:viaawsservice": "true" if properties.connection is BACKGROUND else "false",
        "s3:resourceaccount": account_id(owner),
        CREATES_OBJECT: "true",
        **properties.parameters,
        "s3:object-lock-remaining-retention-days": _retention_days(properties),
    }
    if (connection := properties.connection) is not None:
        values |= {
            "aws:referer": connection.referer,
            "aws:securetransport": "true" if connection.is_tls else "false",
            "aws:sourceip": connection.source_ip,
            "aws:useragent": connection.user_agent,
            "s3:tlsversion": connection.tls_version,
        }
    if (signature := properties.signature) is not None:
        signed_at_s = signature.signed_at_s
        values |= {
            "s3:authtype": signature.auth_type,
            "s3:signatureage": None if signed_at_s is None else str(max(0, properties.at_ms - signed_at_s * 1000)),
            "s3:signatureversion": signature.version,
            "s3:x-amz-content-sha256": signature.content_sha256,
        }
    applying = {key: value for key, value in values.items() if value is not None and is_set_for(key, action)}
    return {**applying, **principal}


def _retention_days(properties: RequestProperties) -> str | None:
    """Return the days until the requested retention ends, rounded up, or None if the request has no valid date."""
    if not isinstance(text := properties.parameters.get("s3:object-lock-retain-until-date"), str):
        return None
    try:
        until = datetime.fromisoformat(text)
    except ValueError:
        return None  # the request is refused for that
    until_s = int(until.replace(tzinfo=until.tzinfo or UTC).timestamp())
    return str(math.ceil((until_s - properties.at_ms // 1000) / 86_400))


def of_requested_tags(tags: Mapping[str, str], prefix: str = "aws:requesttag/", names: str = "aws:tagkeys") -> Context:
    """Return the condition keys for the tags that a request sets.

    For example, {"Team": "a"} gives {"aws:requesttag/team": "a", "aws:tagkeys": ("Team",)}.
    """
    return {**of_tags(prefix, tags), names: tuple(tags)}


def of_tags(prefix: str, tags: Mapping[str, str]) -> Context:
    """Return a condition key for each tag, named by `prefix` and the tag's name in lower case.

    Tags whose names differ only in case become one key with several values.
    """
    values: dict[str, tuple[str, ...]] = {}
    for name, value in tags.items():
        key = prefix + name.lower()
        values[key] = (*values.get(key, ()), value)
    return {key: found[0] if len(found) == 1 else found for key, found in values.items()}


@lru_cache(maxsize=4)
def iso_time(at_s: int) -> str:
    """Format seconds since 1970 as an ISO 8601 time in UTC, such as "2009-10-12T17:50:30+00:00"."""
    return datetime.fromtimestamp(at_s, UTC).isoformat()
