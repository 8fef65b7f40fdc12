"""The rules that decide which headers, query arguments and XML elements an S3 request may have.

**Every input is honoured, harmless or refused; none is accepted and ignored.** The row of each operation
(`operations.py`) says which of these applies to each input in AWS's model. An unknown `x-amz-*` header is refused, as
it may be a feature that a newer client relies on.

Header names are in lower case here, and query arguments have a leading `?`. The elements of an XML body are named by
their path below the root, such as `Object/Key`; `Object/*` is that element with all it contains. `body` is any other
body.
"""

from collections.abc import Mapping
from typing import Final

import msgspec

from impl.api.http.headers import HEADER_NAME
from impl.api.s3.wire.metadata import header_text
from impl.base.s3_errors import (
    InvalidArgument,
    InvalidRequest,
    NotImplementedByS3,
    S3Error,
    UnresolvableGrantByEmailAddress,
)


class InputPolicy(msgspec.Struct, frozen=True):
    """A group of request inputs that an operation treats as harmless, or refuses, for the same reason.

    `why` completes the sentence "this is harmless (or refused), as ...". A refused input raises `error`, unless its
    value is `but`. That value is accepted because it asks for what is true anyway.
    """

    names: tuple[str, ...]
    why: str
    error: type[S3Error] = NotImplementedByS3
    but: str = ""


def _named(start: str, names: str) -> tuple[str, ...]:
    return tuple(start + name for name in names.split())


NO_PAGES: Final = InputPolicy(("?continuation-token",), "the list is always empty")
MFA: Final = InputPolicy(("x-amz-mfa",), "MFA delete cannot be switched on")
LOCK_TOKEN: Final = InputPolicy(("x-amz-bucket-object-lock-token",), "object lock can be enabled without a token")
LOCKED_OUT: Final = InputPolicy(
    ("x-amz-confirm-remove-self-bucket-access",), "owners can always change the policy of their bucket again"
)
NO_ANNOTATIONS: Final = InputPolicy(("x-amz-object-annotation-directive",), "no object has annotations")
MFA_DELETE: Final = InputPolicy(("MfaDelete",), "MFA delete cannot be switched on", but="Disabled")
IN_DIRECTORIES: Final = InputPolicy(("Location/*", "Bucket/*"), "there are no directory buckets")
GRANTEE: Final = "AccessControlList/Grant/Grantee/"
DISPLAYED: Final = InputPolicy(
    ("Owner/DisplayName", *_named(GRANTEE, "DisplayName xsi:type")), "the ID or URI alone identifies the grantee"
)

ENCRYPTION_OF_READS: Final = InputPolicy(
    ("x-amz-server-side-encryption",), "only a write can choose how an object is encrypted", InvalidArgument
)
EVENT_HOLDS: Final = InputPolicy(
    _named("x-amz-object-lock-", "event-hold event-hold-duration-days event-hold-duration-years"),
    "a retention ends at a date, not after an event",
)
EVENT_RETENTION: Final = InputPolicy(("EventHold/*", "EventHoldDuration/*"), EVENT_HOLDS.why)
SMALL_TRANSITIONS: Final = InputPolicy(
    ("x-amz-transition-default-minimum-object-size",),
    "objects below 128 KiB are transitioned only by rules with a filter by size",
    but="all_storage_classes_128k",
)
RESTORE_QUERIES: Final = InputPolicy(("Type/*", "SelectParameters/*", "OutputLocation/*"), "a restore runs no query")
RESTORE_TIERS: Final = InputPolicy(
    ("Tier", "GlacierJobParameters/Tier", "Description"),
    "a restore completes immediately, unless the origin has archived the object and gets the request",
)
EVENT_BRIDGE: Final = InputPolicy(("EventBridgeConfiguration/*",), "events go to the operator's targets only")
TEST_EVENTS: Final = InputPolicy(("x-amz-skip-destination-validation",), "no test event is sent")
LOG_GRANTS: Final = InputPolicy(
    ("LoggingEnabled/TargetGrants/*",), "the policy of their bucket decides who may read logs"
)
REPLICA_OPTIONS: Final = InputPolicy(
    _named("Rule/Destination/", "AccessControlTranslation/* ReplicationTime/* Metrics/*"),
    "replicas belong to their bucket's owner, have no deadline, and are always in the operator's metrics",
)
MORE_REPLICAS: Final = InputPolicy(
    _named("Rule/", "ExistingObjectReplication/Status SourceSelectionCriteria/ReplicaModifications/Status"),
    "neither existing versions nor changes of replicas are replicated",
    but="Disabled",
)
DEFAULT_EVENT_HOLD: Final = InputPolicy(("Rule/DefaultRetention/DefaultEventHold/*",), EVENT_HOLDS.why)
GRANTS_BY_MAIL: Final = InputPolicy(
    (f"{GRANTEE}EmailAddress",), "accounts have no e-mail addresses", UnresolvableGrantByEmailAddress
)
APPENDING: Final = InputPolicy(("x-amz-write-offset-bytes",), "objects are written as a whole")
OTHER_CHECKSUMS: Final = InputPolicy(
    _named("x-amz-checksum-", "sha512 md5 xxhash64 xxhash3 xxhash128"),
    "the algorithms are CRC32, CRC32C, CRC64NVME, SHA1 and SHA256",
    InvalidRequest,
)
OTHER_PART_CHECKSUMS: Final = InputPolicy(
    _named("Part/Checksum", "SHA512 MD5 XXHASH64 XXHASH3 XXHASH128"), OTHER_CHECKSUMS.why
)
DIRECTORY_BUCKETS: Final = InputPolicy(("?max-directory-buckets",), "there are no directory buckets")

CHECKSUMS: Final = " ".join(_named("x-amz-checksum-", "crc32 crc32c crc64nvme sha1 sha256"))
EVERYWHERE: Final = frozenset(
    (
        "x-amz-expected-bucket-owner",
        "x-amz-request-payer",
        "content-md5",
        "x-amz-sdk-checksum-algorithm",
        *CHECKSUMS.split(),
        *_named("x-amz-", "trailer decoded-content-length date content-sha256 security-token"),
    )
)
"""The headers that all operations honour. Every body is checked against all headers that describe it."""
OF_OTHERS: Final = frozenset(_named("x-amz-", "user-agent api-version te cf-id id-2 request-id"))
"""Headers that SDKs and proxies add by themselves, and that ask for nothing."""
_OF_WRITES: Final = frozenset({"if-match", "if-none-match", "if-unmodified-since", "content-range"})
"""Standard HTTP headers that restrict a write: an operation that does not support one of them must refuse the write."""
_USER: Final = "x-amz-meta-"
USER_METADATA: Final = _USER + "*"


class Inputs(msgspec.Struct, frozen=True):
    """The headers, query arguments and XML elements that an S3 operation honours, tolerates or refuses."""

    honoured: frozenset[str]
    harmless: tuple[InputPolicy, ...]
    refused: tuple[InputPolicy, ...]
    known: frozenset[str]
    """All inputs that are accepted: honoured, harmless or added by SDKs and proxies."""
    refused_arguments: tuple[str, ...]

    @classmethod
    def of(cls, honours: str, harmless: tuple[InputPolicy, ...], refuses: tuple[InputPolicy, ...]) -> "Inputs":
        """Return an operation's inputs. `honours` has the names that it honours besides EVERYWHERE, space-separated."""
        honoured = frozenset(honours.split()) | EVERYWHERE
        accepted = {name for input_policy in harmless for name in input_policy.names}
        arguments = tuple(name[1:] for input_policy in refuses for name in input_policy.names if name[0] == "?")
        return cls(honoured, harmless, refuses, honoured | accepted | OF_OTHERS, arguments)

    @property
    def refused_elements(self) -> dict[str, str]:
        """A map from the path of each XML element that is refused, with all that it contains, to the reason."""
        return {name[:-2]: each.why for each in self.refused for name in each.names if name.endswith("/*")}

    def check(self, headers: Mapping[str, str], arguments: Mapping[str, str], is_write: bool) -> None:
        """Raise an S3 error if a request has a header or a query argument that the operation refuses.

        An unknown `x-amz-*` header raises NotImplementedByS3. If `is_write` is true, so does an unsupported standard
        header that would restrict the write, such as If-Unmodified-Since.
        """
        known = self.known
        for name in headers:
            if name in known:
                continue
            if name.startswith("x-amz-") or (is_write and name in _OF_WRITES):
                self._refuse(name, headers[name])
        for name in self.refused_arguments:
            if name in arguments:
                self._refuse(f"?{name}", arguments[name])

    def _refuse(self, name: str, value: str) -> None:
        if name.startswith(_USER) and USER_METADATA in self.known:
            return
        for input_policy in self.refused:
            if name in input_policy.names:
                if value.strip().lower() != input_policy.but or not input_policy.but:
                    raise input_policy.error(f"{name} is not offered here: {input_policy.why}.", Header=name)
                return
        raise NotImplementedByS3(
            f"{name[:80]} is not known for this operation, and nothing was done; leave it out.", Header=name[:80]
        )


_NOT_HEADERS: Final = frozenset(
    (
        *_named("x-amz-", "algorithm credential date expires signedheaders signature security-token content-sha256"),
        *_named("x-amz-", "sdk-checksum-algorithm trailer decoded-content-length"),
        *CHECKSUMS.split(),
        *OTHER_CHECKSUMS.names,
    )
)


def moved_to_query(arguments: Mapping[str, str]) -> dict[str, str]:
    """Return the headers that an SDK has put into the query of a presigned URL, by lower-case name.

    These are the `x-amz-*` arguments other than those of the signature, and Content-Type in URLs of Signature Version
    2. Checksums are ignored, as in S3: there is no body yet when the URL is created, and SDKs add the checksum of an
    empty one.

    Raises:
        InvalidArgument: A name or a value is not valid in a header.
    """
    is_version_2 = "AWSAccessKeyId" in arguments
    # the last of several spellings counts, as it does for the signature
    found = {
        name.lower(): value
        for name, value in arguments.items()
        if name[:6].lower() == "x-amz-" or (is_version_2 and name.lower() == "content-type")
    }
    for name in found:
        if not HEADER_NAME.fullmatch(name):
            raise InvalidArgument(f"The argument {name[:80]!r} stands for a header; use a valid header name.")
    return {name: header_text(value) for name, value in found.items() if name not in _NOT_HEADERS}
