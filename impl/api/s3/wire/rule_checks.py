"""Pure functions that validate a bucket's configuration documents beyond their schema, with S3's error codes.

Each function returns the document as it is to be stored.
"""

import hashlib
from collections.abc import Sequence
from datetime import time
from typing import Final, TypeVar

import msgspec
from msgspec.structs import astuple, replace

from impl.api.s3.wire import metadata
from impl.base.s3_errors import (
    InvalidArgument,
    InvalidRequest,
    InvalidRetentionPeriod,
    MalformedXML,
    NotImplementedByS3,
)
from impl.services.rules.access_logs import BucketLoggingStatus
from impl.services.rules.bucket import check_bucket_name
from impl.services.rules.elements import Conditions, Rule
from impl.services.rules.lifecycle import STORAGE_CLASS, LifecycleConfiguration, LifecycleRule, Timed
from impl.services.rules.notification import PATTERNS, NotificationConfiguration, Subscription
from impl.services.rules.object_lock import ObjectLockConfiguration
from impl.services.rules.replication import ON, ReplicationConfiguration, ReplicationRule
from impl.services.rules.website import WebsiteConfiguration

RETENTION_DAYS_MAX: Final = 36_500
LIFECYCLE_DAYS_MAX: Final = 1_000_000
RULES_MAX: Final = 1000
SUBSCRIPTIONS_MAX: Final = 100
NEWER_VERSIONS_MAX: Final = 100
ID_BYTES_MAX: Final = 255
LOG_PREFIX_BYTES_MAX: Final = 512

Named = TypeVar("Named", LifecycleRule, ReplicationRule, Subscription)


def object_lock(document: ObjectLockConfiguration) -> ObjectLockConfiguration:
    """Validate a bucket's object lock configuration, and return it unchanged.

    Raises:
        MalformedXML: The default retention does not have exactly one of Days and Years.
        InvalidRetentionPeriod: The period is not from 1 day to 100 years.
    """
    if document.rule is not None:
        default = document.rule.default_retention
        if (default.days is None) == (default.years is None):
            raise MalformedXML("A default retention has either Days or Years.")
        if not 0 < (default.days or 365 * (default.years or 0)) <= RETENTION_DAYS_MAX:
            raise InvalidRetentionPeriod()
    return document


def lifecycle(document: LifecycleConfiguration) -> LifecycleConfiguration:
    """Validate a bucket's lifecycle rules, and return them with an id for each rule that lacks one.

    An invalid rule raises MalformedXML, InvalidArgument or InvalidRequest, as in S3.
    """
    rules = _named(document.rule)
    _check_rules(rules)
    for rule in rules:
        _check_actions(rule)
        _check_periods(rule)
    return LifecycleConfiguration(rules)


def notification(document: NotificationConfiguration) -> NotificationConfiguration:
    """Validate a bucket's notification configuration, and return it with an id for each entry that lacks one.

    Raises:
        MalformedXML: An entry has no event, or does not have exactly one ARN.
        InvalidArgument: An event, a filter or an id is invalid, or there are too many entries.
    """
    document = NotificationConfiguration(*map(_named, astuple(document)))
    _check_range("The number of configurations", len(document.subscriptions), 0, SUBSCRIPTIONS_MAX)
    _check_ids([each.id for each in document.subscriptions])
    for each in document.subscriptions:
        if _given(each.queue, each.topic, each.cloud_function) != 1 or not each.event:
            raise MalformedXML("Each configuration has one ARN, and at least one Event.")
        if unknown := sorted(set(each.event) - PATTERNS):
            raise InvalidArgument(f"The event {unknown[0][:80]!r} is not supported; use {', '.join(sorted(PATTERNS))}")
        if len({rule.name.lower() for rule in each.filter_rules}) < len(each.filter_rules):
            raise InvalidArgument("Cannot specify more than one prefix or suffix rule in a filter.")
    return document


def logging(document: BucketLoggingStatus) -> BucketLoggingStatus:
    """Validate a bucket's access log configuration, and return it unchanged.

    Raises:
        InvalidBucketName: The target bucket's name is invalid.
        InvalidArgument: The target prefix is too long.
        MalformedXML: TargetObjectKeyFormat does not have exactly one format.
    """
    if (to := document.logging_enabled) is not None:
        check_bucket_name(to.target_bucket)
        _check_range("The length of TargetPrefix", len(to.target_prefix.encode()), 0, LOG_PREFIX_BYTES_MAX)
        if to.target_object_key_format and _given(*astuple(to.target_object_key_format)) != 1:
            raise MalformedXML("TargetObjectKeyFormat has either SimplePrefix or PartitionedPrefix.")
    return document


def replication(document: ReplicationConfiguration) -> ReplicationConfiguration:
    """Validate a bucket's replication rules, and return them with an id for each rule that lacks one.

    Raises:
        MalformedXML, InvalidArgument, InvalidRequest, InvalidBucketName, InvalidStorageClass: A rule is invalid.
        NotImplementedByS3: The rules have several destinations, or replicate existing objects or changes of replicas.
    """
    rules = _named(document.rule)
    _check_rules(rules)
    for rule in rules:
        _check_replication_rule(rule)
    if len({rule.destination.name for rule in rules}) > 1:
        raise NotImplementedByS3("All rules of a bucket must have the same destination bucket here.")
    priorities = [rule.priority or 0 for rule in rules if rule.filter]
    if len(set(priorities)) < len(priorities):
        raise InvalidRequest("Found duplicate priority; give each rule its own.")
    return replace(document, rule=rules)


def website(document: WebsiteConfiguration) -> WebsiteConfiguration:
    """Validate a bucket's website configuration, and return it unchanged. Raise InvalidArgument if it is invalid."""
    if (reason := document.why_invalid()) is not None:
        raise InvalidArgument(reason)
    return document


def _named(rules: tuple[Named, ...]) -> tuple[Named, ...]:
    """Return the rules with each missing id derived from the rule's content, so that a retry stores the same ids."""
    return tuple(
        replace(rule, id=rule.id or hashlib.sha256(msgspec.json.encode(rule)).hexdigest()[:32]) for rule in rules
    )


def _check_ids(ids: Sequence[str]) -> None:
    if len(set(ids)) < len(ids):
        raise InvalidArgument("Rule ID must be unique. Found same ID for more than one rule")
    for each in ids:
        _check_range("The length of an ID", len(each.encode()), 1, ID_BYTES_MAX)


def _check_rules(rules: Sequence[Rule]) -> None:
    if not 1 <= len(rules) <= RULES_MAX:
        raise MalformedXML(f"There are {len(rules)} rules; 1 to {RULES_MAX} are allowed.")
    _check_ids([rule.id for rule in rules])
    for rule in rules:
        if (given := rule.filter) is not None:
            if rule.prefix is not None or _given(given.prefix or None, given.all_of, *given.tag, *given.sizes) > 1:
                raise MalformedXML("A rule has a Prefix or a Filter, and a Filter has one condition or an And.")
            _check_conditions(rule.conditions)


def _check_conditions(conditions: Conditions) -> None:
    if len({tag.key for tag in conditions.tag}) < len(conditions.tag):
        raise InvalidRequest("Duplicate Tag Keys are not allowed.")
    for size in conditions.sizes:
        _check_range("A size in a filter", size, 0, 2**63 - 1)
    if conditions.sizes != sorted(set(conditions.sizes)):
        raise InvalidRequest("ObjectSizeLessThan must be greater than ObjectSizeGreaterThan.")


def _check_actions(rule: LifecycleRule) -> None:
    expiration, aborts = rule.expiration, rule.abort_incomplete_multipart_upload
    if not (expiration or aborts or rule.has_transitions or rule.noncurrent_version_expiration):
        raise InvalidRequest("At least one action needs to be specified in a rule")
    of_markers = expiration is not None and expiration.expired_object_delete_marker
    if (aborts or of_markers) and (rule.conditions.tag or rule.conditions.sizes):
        raise InvalidRequest("Uploads and delete markers cannot be selected by tags or by size.")
    if expiration and (
        _given(expiration.date, expiration.days, of_markers or None) > 1 or not _given(*astuple(expiration))
    ):
        raise MalformedXML("An Expiration has one of Date, Days and ExpiredObjectDeleteMarker.")
    if any(_given(transition.date, transition.days) != 1 for transition in rule.transition):
        raise MalformedXML("A Transition has either Date or Days.")


def _check_periods(rule: LifecycleRule) -> None:
    for timed in (rule.expiration or Timed(), *rule.transition):
        _check_range("Days", timed.days, 1 if timed is rule.expiration else 0, LIFECYCLE_DAYS_MAX)
        if timed.date is not None and timed.date.time() != time():
            raise InvalidArgument("'Date' must be at midnight GMT", ArgumentName="Date")
    for noncurrent in filter(None, (rule.noncurrent_version_expiration, *rule.noncurrent_version_transition)):
        least = 1 if noncurrent is rule.noncurrent_version_expiration else 0
        _check_range("NoncurrentDays", noncurrent.noncurrent_days, least, LIFECYCLE_DAYS_MAX)
        _check_range("NewerNoncurrentVersions", noncurrent.newer_noncurrent_versions, 1, NEWER_VERSIONS_MAX)
    if aborts := rule.abort_incomplete_multipart_upload:
        _check_range("DaysAfterInitiation", aborts.days_after_initiation, 1, LIFECYCLE_DAYS_MAX)


def _check_replication_rule(rule: ReplicationRule) -> None:
    destination, criteria = rule.destination, rule.source_selection_criteria
    if rule.existing_object_replication == ON or (criteria and criteria.replica_modifications == ON):
        raise NotImplementedByS3("ExistingObjectReplication and ReplicaModifications are not offered; disable them.")
    if rule.conditions.sizes:
        raise MalformedXML("A replication rule cannot filter by size.")
    if rule.conditions.tag and rule.copies_markers:
        raise InvalidRequest("Delete marker replication is not supported if any Tag filter is specified.")
    _check_range("Priority", rule.priority, 0, 2**31 - 1)
    check_bucket_name(destination.name)
    metadata.of_request({STORAGE_CLASS: destination.storage_class or "STANDARD"})
    key = destination.encryption_configuration
    for text in (destination.bucket, destination.account or "", key.key_id if key else ""):  # some become headers
        if not (text.isascii() and text.isprintable() and len(text) <= ID_BYTES_MAX):
            raise InvalidArgument(f"{text[:80]!r} in Destination is not an ARN or an id")


def _given(*values: object) -> int:
    return sum(value is not None for value in values)


def _check_range(name: str, value: int | None, low: int, high: int) -> None:
    if value is not None and not low <= value <= high:
        raise InvalidArgument(f"{name} must be between {low} and {high}, not {str(value)[:30]}")
