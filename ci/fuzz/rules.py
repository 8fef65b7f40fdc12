"""The fuzz target for bucket rules, such as lifecycle, Object Lock, notifications and replication.

Any document that the server accepts must also be stored, shown and evaluated without an error.
"""

from collections.abc import Callable
from typing import Any, Final

import msgspec

from impl.access.policy_conditions import RequestProperties, context
from impl.api.s3 import policy_parameters
from impl.api.s3.call import http_time
from impl.api.s3.wire import lock_headers, rule_checks, xml
from impl.api.s3.wire.requests import RestoreRequest
from impl.base.model import Head
from impl.protocol.retention import lock_of
from impl.services.rules.access_logs import BucketLoggingStatus
from impl.services.rules.lifecycle import LifecycleConfiguration, Place, Schedule
from impl.services.rules.notification import NotificationConfiguration
from impl.services.rules.object_lock import LegalHold, ObjectLockConfiguration, Retention
from impl.services.rules.replication import ReplicationConfiguration, Stamp

_HEAD: Final = Head(1, False, "etag", 10**6, "", 1_800_000_000_000, b"", (), (), (("x-amz-tagging", "a=b"),))
_ON: Final = "<Status>Enabled</Status>"
_AND: Final = "<Prefix>k</Prefix><Tag><Key>a</Key><Value>b</Value></Tag>"


def _lifecycle(document: LifecycleConfiguration) -> LifecycleConfiguration:
    checked = rule_checks.lifecycle(document)
    placed = ((version, Place(newer, 0, True)) for version in _HEAD.versions for newer in (0, 1))
    for step in filter(None, (Schedule(checked.rule).due("k", *each, 2**62) for each in placed)):
        http_time(step.due_ms)
    return checked


_DOCUMENTS: Final[tuple[tuple[type[msgspec.Struct], Callable[[Any], Any], str], ...]] = (
    (
        LifecycleConfiguration,
        _lifecycle,
        f"<Rule>{_ON}<Filter><And>{_AND}<ObjectSizeGreaterThan>5</ObjectSizeGreaterThan></And></Filter><Expiration>"
        "<Days>30</Days></Expiration><Transition><Date>2030-01-01T00:00:00Z</Date><StorageClass>GLACIER</StorageClass>"
        "</Transition></Rule>",
    ),
    (
        LifecycleConfiguration,
        _lifecycle,
        f"<Rule><ID>i</ID>{_ON}<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"
        "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration></Rule>",
    ),
    (
        ObjectLockConfiguration,
        rule_checks.object_lock,
        "<ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Years>1</Years>"
        "</DefaultRetention></Rule>",
    ),
    (
        NotificationConfiguration,
        rule_checks.notification,
        "<QueueConfiguration><Queue>arn:aws:sqs:::q</Queue><Event>s3:ObjectCreated:*</Event><Filter><S3Key><FilterRule>"
        "<Name>prefix</Name><Value>a</Value></FilterRule></S3Key></Filter></QueueConfiguration>",
    ),
    (
        ReplicationConfiguration,
        rule_checks.replication,
        f"<Role>r</Role><Rule>{_ON}<Priority>1</Priority><Filter><And>{_AND}</And></Filter><Destination><Bucket>"
        "arn:aws:s3:::other</Bucket><Account>1</Account></Destination></Rule>",
    ),
    (BucketLoggingStatus, rule_checks.logging, "<LoggingEnabled><TargetBucket>logs</TargetBucket></LoggingEnabled>"),
    (Retention, lambda same: same, "<Mode>COMPLIANCE</Mode><RetainUntilDate>9999-12-31T23:59:59Z</RetainUntilDate>"),
    (LegalHold, lambda same: same, "<Status>ON</Status>"),
    (RestoreRequest, lambda same: same, "<Days>1</Days><GlacierJobParameters><Tier>Bulk</Tier></GlacierJobParameters>"),
)
SEEDS: Final = (
    *(bytes([at]) + content.encode() for at, (_, _, content) in enumerate(_DOCUMENTS)),
    b"\xffCOMPLIANCE\n2030-01-31T00:00:00.123+01:00\nON\ncluster/bucket:7",
)


def read(fuzzed: bytes) -> None:
    """Parse fuzzed bytes as a bucket rule, and assert that an accepted rule survives being stored and shown.

    The first byte selects a kind of document in `_DOCUMENTS`, and the rest is the content of its root element. If the
    first byte is out of range, the rest holds the values of Object Lock and replication headers, one on each line.
    """
    if not fuzzed or fuzzed[0] >= len(_DOCUMENTS):
        return _headers(fuzzed[1:].decode("latin-1").split("\n"))
    kind, check, _ = _DOCUMENTS[fuzzed[0]]
    root = kind.__name__.encode()
    document = check(xml.read(b"<%b>%b</%b>" % (root, fuzzed[1:], root), kind))
    assert msgspec.json.decode(msgspec.json.encode(document), type=kind) == document, "its register changes it"
    shown = xml.write(document)
    assert xml.write(check(xml.read(shown, kind))) == shown, "it cannot be put back as it is shown"


def _headers(lines: list[str]) -> None:
    headers = dict(zip((lock_headers.MODE, lock_headers.UNTIL, lock_headers.HOLD), lines, strict=False))
    Stamp.of(lines[-1])
    properties = RequestProperties(0, None, None, parameters=policy_parameters.of_headers(headers, headers))
    known = context("s3:PutObject", properties, {}, "")
    lock = lock_headers.requested(headers)
    assert lock_of(lock_headers.of_request(headers)) == lock, "its attribute changes it"
    assert not lock_headers.of_retention(lock) or "s3:object-lock-remaining-retention-days" in known, "policies miss it"
