"""The XML documents that clients send, as `xml.py` reads them. Some are also returned by the matching GET. Pure.

Those that a bucket stores as they are, such as lifecycle rules, are declared in `impl/services/rules`.
"""

from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from functools import cached_property
from itertools import pairwise
from typing import Annotated, ClassVar, Final, Literal

from msgspec import Meta, field

from impl.api.s3.wire.checksums import Algorithm, Checksum, read_value
from impl.api.s3.wire.text import xml_text
from impl.api.s3.wire.xml import XSI_TYPE, Root
from impl.base.s3_errors import InvalidArgument, InvalidPartOrder, MalformedACLError, NotImplementedByS3
from impl.services.encryption.service import key_name
from impl.services.rules.bucket import CorsRule, EncryptionRule, Tag
from impl.services.rules.elements import Element, Stripped

PARTS_MAX: Final = 10_000
DELETES_MAX: Final = 1000
CORS_RULES_MAX: Final = 100
BYTES_MAX: Final = 4 * 1024 * 1024
"""The size of the largest document: a CompleteMultipartUpload with many parts."""
SMALL_BYTES_MAX: Final = 64 * 1024


def _read_date_s(text: str) -> int:
    """Seconds since the epoch, from an HTTP date or ISO 8601."""
    text = text.strip()
    try:
        moment = datetime.fromisoformat(text) if text[:1].isdigit() else parsedate_to_datetime(text)
        return int((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp())
    except (ValueError, TypeError, OverflowError, IndexError):
        raise ValueError("a time was expected") from None


ETag = Annotated[
    str,
    Meta(extra={"read": lambda text: text.strip().strip('"'), "write": lambda etag: f"&quot;{xml_text(etag)}&quot;"}),
]
"""Quoted on the wire only."""
NonEmpty = Annotated[str | None, Meta(extra={"read": lambda text: text.strip() or None})]
"""An empty element counts as an absent one."""
Tags = Annotated[tuple[Tag, ...], Meta(extra={"item": "Tag"})]
"""As they were sent; see `check_tags`."""


class CompletePart(Element, frozen=True, dict=True):
    """A part to join, with at most one checksum."""

    number: Annotated[int, Meta(ge=1, le=PARTS_MAX)] = field(name="PartNumber")
    etag: ETag = field(name="ETag")
    crc32: Stripped | None = field(name="ChecksumCRC32", default=None)
    crc32c: Stripped | None = field(name="ChecksumCRC32C", default=None)
    crc64nvme: Stripped | None = field(name="ChecksumCRC64NVME", default=None)
    sha1: Stripped | None = field(name="ChecksumSHA1", default=None)
    sha256: Stripped | None = field(name="ChecksumSHA256", default=None)

    def __post_init__(self) -> None:
        if len(self._checksums) > 1:
            raise ValueError(f"part {self.number} has several checksums; give one")

    @property
    def checksum(self) -> Checksum | None:
        """The one that is given."""
        return next(iter(self._checksums), None)

    @cached_property
    def _checksums(self) -> list[Checksum]:
        return [read_value(each, value) for each in Algorithm if (value := getattr(self, each.lower())) is not None]


class CompleteMultipartUpload(Element, frozen=True):
    """The parts to join, in ascending order."""

    root: ClassVar = Root(BYTES_MAX, PARTS_MAX * 8)
    parts: Annotated[tuple[CompletePart, ...], Meta(max_length=PARTS_MAX)] = field(name="Part")

    def __post_init__(self) -> None:
        if any(later.number <= earlier.number for earlier, later in pairwise(self.parts)):
            raise InvalidPartOrder()


class DeleteTarget(Element, frozen=True):
    """An object to delete, optionally a single version of it, and the conditions."""

    key: Annotated[str, Meta(min_length=1)]
    version_id: NonEmpty = None
    etag: ETag | None = field(name="ETag", default=None)
    size_bytes: Annotated[int, Meta(ge=0, le=2**63 - 1)] | None = field(name="Size", default=None)
    modified_at_s: Annotated[int | None, Meta(extra={"read": _read_date_s})] = field(
        name="LastModifiedTime", default=None
    )


class Delete(Element, frozen=True):
    """DeleteObjects. A `quiet` one reports only errors."""

    root: ClassVar = Root(2 * 1024 * 1024, DELETES_MAX * 8)
    objects: Annotated[tuple[DeleteTarget, ...], Meta(max_length=DELETES_MAX)] = field(name="Object")
    quiet: bool = False


class CreateBucketConfiguration(Element, frozen=True):
    root: ClassVar = Root(SMALL_BYTES_MAX, 500)
    location_constraint: NonEmpty = None
    tags: Tags = ()


class VersioningConfiguration(Element, frozen=True):
    """It has no status until one is set."""

    root: ClassVar = Root(SMALL_BYTES_MAX, 10)
    status: Literal["Enabled", "Suspended"] | None = None
    mfa_delete: Stripped | None = None

    def __post_init__(self) -> None:
        if self.mfa_delete not in (None, "Disabled"):
            raise NotImplementedByS3("MFA delete is not offered")


class Tagging(Element, frozen=True):
    root: ClassVar = Root(SMALL_BYTES_MAX, 500)
    tags: Tags = field(name="TagSet")


class TagResourceRequest(Element, frozen=True):
    root: ClassVar = Tagging.root
    tags: Tags


class CORSConfiguration(Element, frozen=True):
    """The rules as they were sent; see `cors.check_rules`."""

    root: ClassVar = Root(SMALL_BYTES_MAX, 4000)
    rules: Annotated[tuple[CorsRule, ...], Meta(max_length=CORS_RULES_MAX)] = field(name="CORSRule")


class Owner(Element, frozen=True):
    id: Stripped = field(name="ID")
    display_name: str | None = None


class Grantee(Element, frozen=True):
    type: str = field(name=XSI_TYPE)
    id: Stripped | None = field(name="ID", default=None)
    display_name: str | None = None
    uri: Stripped | None = field(name="URI", default=None)
    email_address: Stripped | None = None

    def __post_init__(self) -> None:
        if (self.id, self.uri, self.email_address).count(None) != 2:
            raise ValueError("a Grantee needs one of ID, URI and EmailAddress")

    @property
    def name(self) -> str:
        """Whichever of them it has."""
        return self.id or self.uri or self.email_address or ""


class PolicyGrant(Element, frozen=True):
    grantee: Grantee
    permission: Stripped


class AccessControlPolicy(Element, frozen=True, kw_only=True):
    root: ClassVar = Root(SMALL_BYTES_MAX, 2000, MalformedACLError)
    owner: Owner | None = None
    grants: Annotated[tuple[PolicyGrant, ...], Meta(extra={"item": "Grant"})] = field(name="AccessControlList")


class OwnershipRule(Element, frozen=True):
    """Who owns new objects."""

    object_ownership: Literal["BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"]


class OwnershipControls(Element, frozen=True):
    rule: OwnershipRule


class RequestPaymentConfiguration(Element, frozen=True):
    """Who pays for requests."""

    payer: Literal["Requester", "BucketOwner"]


class AccelerateConfiguration(Element, frozen=True):
    """Transfer acceleration; it has no status until one is set."""

    status: Literal["Enabled", "Suspended"] | None = None


class _EncryptionDefault(Element, frozen=True):
    algorithm: Literal["AES256", "aws:kms", "aws:kms:dsse"] = field(name="SSEAlgorithm")
    key_id: str | None = field(name="KMSMasterKeyID", default=None)


_EncryptionTypes = Annotated[tuple[Literal["NONE", "SSE-C"], ...], Meta(extra={"item": "EncryptionType"})]


class _EncryptionSettings(Element, frozen=True):
    default: _EncryptionDefault | None = field(name="ApplyServerSideEncryptionByDefault", default=None)
    bucket_key_enabled: bool = False
    blocked_encryption_types: _EncryptionTypes | None = None


class ServerSideEncryptionConfiguration(Element, frozen=True):
    """S3 allows exactly one rule."""

    rule: _EncryptionSettings

    @classmethod
    def of(cls, rule: EncryptionRule) -> "ServerSideEncryptionConfiguration":
        """The inverse of `as_rule`."""
        default = _EncryptionDefault(rule.algorithm, rule.key_id) if rule.algorithm else None
        return cls(_EncryptionSettings(default, rule.bucket_key, rule.blocked or None))

    def as_rule(self) -> EncryptionRule:
        """The key need not exist yet. Raises InvalidArgument, NoSuchMasterKey, NotImplementedByS3."""
        rule = self.rule
        algorithm, key_id = (rule.default.algorithm, rule.default.key_id or None) if rule.default else (None, None)
        if algorithm == "aws:kms:dsse":
            raise NotImplementedByS3("Dual-layer encryption is not offered; use aws:kms.")
        if key_id and algorithm != "aws:kms":
            raise InvalidArgument(
                "a KMSMasterKeyID is not applicable if the default sse algorithm is not aws:kms",
                ArgumentName="ApplyServerSideEncryptionByDefault",
            )
        key_name(key_id or "")
        return EncryptionRule(algorithm, key_id, rule.bucket_key_enabled, rule.blocked_encryption_types or ())


class GlacierJobParameters(Element, frozen=True):
    """How fast a restore should be. All are equally fast."""

    tier: Literal["Standard", "Bulk", "Expedited"] | None = None


class RestoreRequest(GlacierJobParameters, frozen=True, kw_only=True):
    """For how many days the body stays on the disks."""

    days: int
    description: str | None = None
    glacier_job_parameters: GlacierJobParameters | None = None
