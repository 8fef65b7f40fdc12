"""The XML of a bucket's default encryption, website, payer and acceleration. Pure."""

from typing import Literal

import msgspec

from impl.api.s3.wire import xml_structs
from impl.s3_errors import InvalidArgument, NotImplementedByS3
from impl.services.encryption.service import key_name
from impl.services.rules.bucket import EncryptionRule
from impl.services.rules.website import WebsiteConfiguration


class RequestPaymentConfiguration(msgspec.Struct, rename="pascal"):
    """Who pays for requests."""

    payer: Literal["Requester", "BucketOwner"]


class AccelerateConfiguration(msgspec.Struct, rename="pascal"):
    """Transfer acceleration; it has no status until one is set."""

    status: Literal["Enabled", "Suspended"] | None = None


class _Default(msgspec.Struct):
    algorithm: Literal["AES256", "aws:kms", "aws:kms:dsse"] = msgspec.field(name="SSEAlgorithm")
    key_id: str | None = msgspec.field(name="KMSMasterKeyID", default=None)


class _Blocked(msgspec.Struct, rename="pascal"):
    encryption_type: tuple[Literal["NONE", "SSE-C"], ...] = ()


class _Rule(msgspec.Struct, rename="pascal"):
    default: _Default | None = msgspec.field(name="ApplyServerSideEncryptionByDefault", default=None)
    bucket_key_enabled: bool = False
    blocked_encryption_types: _Blocked | None = None


class ServerSideEncryptionConfiguration(msgspec.Struct, rename="pascal"):
    """S3 allows exactly one rule."""

    rule: _Rule


def read_encryption(body: bytes) -> EncryptionRule:
    """The key need not exist yet. Raises MalformedXML, InvalidArgument, NoSuchMasterKey, NotImplementedByS3."""
    rule = xml_structs.read(body, ServerSideEncryptionConfiguration).rule
    algorithm, key_id = (rule.default.algorithm, rule.default.key_id or None) if rule.default else (None, None)
    if algorithm == "aws:kms:dsse":
        raise NotImplementedByS3("Dual-layer encryption is not offered; use aws:kms.")
    if key_id and algorithm != "aws:kms":
        raise InvalidArgument(
            "a KMSMasterKeyID is not applicable if the default sse algorithm is not aws:kms",
            ArgumentName="ApplyServerSideEncryptionByDefault",
        )
    key_name(key_id or "")
    blocked = rule.blocked_encryption_types or _Blocked()
    return EncryptionRule(algorithm, key_id, rule.bucket_key_enabled, blocked.encryption_type)


def write_encryption(rule: EncryptionRule) -> bytes:
    """The document that `read_encryption` reads."""
    default = _Default(rule.algorithm, rule.key_id) if rule.algorithm else None
    blocked = _Blocked(rule.blocked) if rule.blocked else None
    return xml_structs.write(ServerSideEncryptionConfiguration(_Rule(default, rule.bucket_key, blocked)))


def read_website(body: bytes) -> WebsiteConfiguration:
    """Raises MalformedXML, InvalidArgument."""
    website = xml_structs.read(body, WebsiteConfiguration)
    if (fault := website.fault()) is not None:
        raise InvalidArgument(fault)
    return website
