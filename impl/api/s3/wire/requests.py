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
"""The maximum size of any request document. The largest is a CompleteMultipartUpload with many parts."""
SMALL_BYTES_MAX: Final = 64 * 1024


def _read_date_s(text: str) -> int:
    """Parse an HTTP date or an ISO 8601 time into seconds since the Unix epoch, or raise ValueError."""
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
"""The type of an etag field, which has double quotes in XML but not in the struct."""
NonEmpty = Annotated[str | None, Meta(extra={"read": lambda text: text.strip() or None})]
"""The type of an optional text field in which an empty element counts as an absent one."""
Tags = Annotated[tuple[Tag, ...], Meta(extra={"item": "Tag"})]
"""The type of a list of Tag elements. Parsing does not validate the tags; `check_tags` does."""


class CompletePart(Element, frozen=True, dict=True):
    """A part that CompleteMultipartUpload lists, with its number, its etag and at most one checksum."""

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
        """The checksum that the client gave for this part, or None if it gave none."""
        return next(iter(self._checksums), None)

    @cached_property
    def _checksums(self) -> list[Checksum]:
        return [read_value(each, value) for each in Algorithm if (value := getattr(self, each.lower())) is not None]


class CompleteMultipartUpload(Element, frozen=True):
    """The body of CompleteMultipartUpload. Its part numbers must ascend, or InvalidPartOrder is raised."""

    root: ClassVar = Root(BYTES_MAX, PARTS_MAX * 8)
    parts: Annotated[tuple[CompletePart, ...], Meta(max_length=PARTS_MAX)] = field(name="Part")

    def __post_init__(self) -> None:
        if any(later.number <= earlier.number for earlier, later in pairwise(self.parts)):
            raise InvalidPartOrder()


class DeleteTarget(Element, frozen=True):
    """An object to delete, or a single version of it.

    `etag`, `size_bytes` and `modified_at_s` (Unix time) are optional conditions that the object must match.
    """

    key: Annotated[str, Meta(min_length=1)]
    version_id: NonEmpty = None
    etag: ETag | None = field(name="ETag", default=None)
    size_bytes: Annotated[int, Meta(ge=0, le=2**63 - 1)] | None = field(name="Size", default=None)
    modified_at_s: Annotated[int | None, Meta(extra={"read": _read_date_s})] = field(
        name="LastModifiedTime", default=None
    )


class Delete(Element, frozen=True):
    """The body of DeleteObjects. If `quiet` is true, the response lists only the errors."""

    root: ClassVar = Root(2 * 1024 * 1024, DELETES_MAX * 8)
    objects: Annotated[tuple[DeleteTarget, ...], Meta(max_length=DELETES_MAX)] = field(name="Object")
    quiet: bool = False


class CreateBucketConfiguration(Element, frozen=True):
    root: ClassVar = Root(SMALL_BYTES_MAX, 500)
    location_constraint: NonEmpty = None
    tags: Tags = ()


class VersioningConfiguration(Element, frozen=True):
    """The versioning state of a bucket. `status` is None if versioning was never configured.

    Enabling MFA delete raises NotImplementedByS3.
    """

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
    """The document with a bucket's CORS rules. Parsing does not validate the rules; `cors.check_rules` does."""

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
        """The grantee's canonical id, group URI or e-mail address, whichever is given."""
        return self.id or self.uri or self.email_address or ""


class PolicyGrant(Element, frozen=True):
    grantee: Grantee
    permission: Stripped


class AccessControlPolicy(Element, frozen=True, kw_only=True):
    root: ClassVar = Root(SMALL_BYTES_MAX, 2000, MalformedACLError)
    owner: Owner | None = None
    grants: Annotated[tuple[PolicyGrant, ...], Meta(extra={"item": "Grant"})] = field(name="AccessControlList")


class OwnershipRule(Element, frozen=True):
    """The setting of a bucket that decides who owns new objects, and whether ACLs apply."""

    object_ownership: Literal["BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"]


class OwnershipControls(Element, frozen=True):
    rule: OwnershipRule


class RequestPaymentConfiguration(Element, frozen=True):
    """The setting of a bucket that says whether the requester or the bucket's owner pays for requests."""

    payer: Literal["Requester", "BucketOwner"]


class AccelerateConfiguration(Element, frozen=True):
    """The transfer acceleration setting of a bucket. `status` is None if it is not set."""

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
    """The document with a bucket's default encryption. S3 allows exactly one rule in it."""

    rule: _EncryptionSettings

    @classmethod
    def of(cls, rule: EncryptionRule) -> "ServerSideEncryptionConfiguration":
        """Return the document for a bucket's stored encryption rule. This is the inverse of `as_rule`."""
        default = _EncryptionDefault(rule.algorithm, rule.key_id) if rule.algorithm else None
        return cls(_EncryptionSettings(default, rule.bucket_key, rule.blocked or None))

    def as_rule(self) -> EncryptionRule:
        """Validate the document, and return the encryption rule to store. Its master key need not exist yet.

        Raises:
            InvalidArgument: A key id is given, but the algorithm is not aws:kms.
            NoSuchMasterKey: The key id cannot name a master key.
            NotImplementedByS3: Dual-layer encryption is requested.
        """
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
    """The retrieval tier that a restore asks for. It matters only to an origin that has archived the object."""

    tier: Literal["Standard", "Bulk", "Expedited"] | None = None


class RestoreRequest(GlacierJobParameters, frozen=True, kw_only=True):
    """The body of RestoreObject. `days` is how long the body stays restored. S3 Intelligent-Tiering takes none."""

    days: int | None = None
    description: str | None = None
    glacier_job_parameters: GlacierJobParameters | None = None
