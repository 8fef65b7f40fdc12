"""The model of S3 lifecycle rules (docs/use/buckets.md). A period of N days is rounded up to midnight."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import Final

from tracegen.amberio.model.patterns import OneOf
from tracegen.amberio.model.request import Request
from tracegen.amberio.model.rules import versions
from tracegen.amberio.model.rules.buckets import setting
from tracegen.amberio.model.rules.events import report, selects
from tracegen.amberio.model.rules.listing import read_lists
from tracegen.amberio.model.state import Bucket, State, Upload, Version
from tracegen.amberio.model.steps import Document, Moment, Step

COLD_CLASSES: Final = ("STANDARD_IA", "GLACIER", "DEEP_ARCHIVE")
"""The storage classes of lifecycle transitions, in the order in which an object may pass through them."""
TRANSITION_BYTES_MIN: Final = 128 * 1024


def can_transition(state: State, bucket: Bucket) -> bool:
    """Return whether a bucket supports lifecycle transitions, which leave a body only at an origin."""
    return bool(bucket.exclusive) or ("eviction" in state.features and not state.is_logged(bucket.name))


def _check_transitions(request: Request, bucket: Bucket) -> None:
    if any(name.endswith("Transitions") for each in bucket.settings["lifecycle"]["Rules"] for name in each):
        request.check(can_transition(request.state, bucket), "400 InvalidStorageClass")


setting(
    "lifecycle",
    "BucketLifecycleConfiguration",
    "LifecycleConfiguration",
    "404 NoSuchLifecycleConfiguration",
    right="LifecycleConfiguration",
    check=_check_transitions,
)


def run_job(request: Request) -> Iterator[Step]:
    """Apply one pass of due lifecycle actions to the model, and yield listings of each bucket that changed."""
    for bucket in (each for each in request.state.buckets.values() if "lifecycle" in each.settings):
        before = dict(bucket.objects), len(bucket.uploads)
        for key in list(bucket.objects):
            _expire(Request(request.state, request.step, f" by lifecycle of {bucket.name}/{key}"), bucket, key)
        for upload_id, upload in list(bucket.uploads.items()):
            if any(day <= request.state.day for day, _ in _aborts(bucket, upload)):
                del bucket.uploads[upload_id]
        if before != (bucket.objects, len(bucket.uploads)):
            yield from read_lists(bucket)


def expiry(bucket: Bucket, key: str, version: Version) -> object:
    """Return a pattern for the date and rule id in a version's header `x-amz-expiration`.

    The result is None unless the version is current and a lifecycle rule will expire it.
    """
    due = _expirations(bucket, key, version) if version is bucket.current(key) else []
    return OneOf([(Moment(day), name) for day, name in due if day == min(due)[0]]) if due else None


def abort_fields(bucket: Bucket, upload: Upload) -> Document:
    """Return the fields `AbortDate` and `AbortRuleId` of an upload, or {} if no lifecycle rule will abort it."""
    due = _aborts(bucket, upload)
    return {"AbortDate": Moment(min(due)[0]), "AbortRuleId": min(due)[1]} if due else {}


def awaits_replication(bucket: Bucket, version: Version) -> bool:
    """Return whether lifecycle rules must skip a version because its replication is pending or has failed."""
    return "replication" in bucket.settings and version.replication in ("PENDING", "FAILED") and not version.is_marker


def _expire(request: Request, bucket: Bucket, key: str) -> None:
    today, (newest, *older) = request.state.day, bucket.objects[key]
    for newer_noncurrent, (successor, version) in enumerate(zip((newest, *older), older, strict=False)):
        is_old = partial(_is_old, today, successor, newer_noncurrent)
        if any(is_old(action) for _, action in _actions(bucket, key, version, "NoncurrentVersionExpiration")):
            if not versions.is_locked(version, today) and not awaits_replication(bucket, version):
                versions.remove(request, bucket, key, version.id, "LifecycleExpiration")
        elif not version.is_marker:
            _transition(request, bucket, key, version, "NoncurrentVersionTransitions", is_old)
    is_due = any(day <= today for day, _ in _expirations(bucket, key, newest))
    if not newest.is_marker and is_due and not awaits_replication(bucket, newest):
        versions.delete_current(request, bucket, key, "LifecycleExpiration")
    elif newest.is_marker and not older:
        actions = [action for _, action in _actions(bucket, key, newest, "Expiration")]
        if is_due or any(action.get("ExpiredObjectDeleteMarker") for action in actions):
            versions.remove(request, bucket, key, newest.id, "LifecycleExpiration")
    elif not newest.is_marker:
        _transition(request, bucket, key, newest, "Transitions", lambda action: _due_day(action, newest) <= today)


def _is_old(today: int, successor: Version, newer_noncurrent: int, action: Document) -> bool:
    is_spared = newer_noncurrent < action.get("NewerNoncurrentVersions", 0)
    return successor.day + action["NoncurrentDays"] < today and not is_spared


def _transition(
    request: Request, bucket: Bucket, key: str, version: Version, element: str, is_due: Callable[[Document], bool]
) -> None:
    if awaits_replication(bucket, version) or not can_transition(request.state, bucket):
        return
    due = {
        action["StorageClass"]
        for each in bucket.settings["lifecycle"]["Rules"]
        for action in each.get(element, ())
        if selects(each, key, version) and is_due(action)
        if len(version.body) >= TRANSITION_BYTES_MIN or "ObjectSize" in str(each["Filter"])
    }
    coldest = next((each for each in reversed(COLD_CLASSES) if each in {*due, version.storage_class}), None)
    if coldest and coldest != version.storage_class:
        bucket.update(key, replace(version, storage_class=coldest, restored_until=version.restored_until or 0))
        report(request, bucket, key, "LifecycleTransition", version)


def _due_day(action: Document, version: Version) -> int:
    return int(action["Date"].day if "Date" in action else version.day + action["Days"] + 1)


def _expirations(bucket: Bucket, key: str, version: Version) -> list[tuple[int, str]]:
    return [
        (_due_day(action, version), name)
        for name, action in _actions(bucket, key, version, "Expiration")
        if "Days" in action or ("Date" in action and not version.is_marker)
    ]


def _aborts(bucket: Bucket, upload: Upload) -> list[tuple[int, str]]:
    actions = _actions(bucket, upload.key, upload.version, "AbortIncompleteMultipartUpload")
    return [(upload.version.modified.day + action["DaysAfterInitiation"] + 1, name) for name, action in actions]


def _actions(bucket: Bucket, key: str, version: Version, element: str) -> list[tuple[str, Document]]:
    """Return the id and the action `element` of each enabled lifecycle rule that applies it to the version."""
    rules = bucket.settings.get("lifecycle", {}).get("Rules", ())
    return [(each["ID"], each[element]) for each in rules if element in each and selects(each, key, version)]
