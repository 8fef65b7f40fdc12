"""The model's rules for usage, quotas, rate limits and the audit log (docs/operate/admin.md)."""

import json
from collections.abc import Iterator, Sequence
from typing import Final

from tracegen.amberio.model.access import is_allowed
from tracegen.amberio.model.patterns import ANY, PRESENT, Satisfying
from tracegen.amberio.model.principals import DENIED, authorize_admin, principal_of
from tracegen.amberio.model.request import INVALID, NOT_FOUND, Request, read, rule
from tracegen.amberio.model.state import NULL, Bucket, State, Version
from tracegen.amberio.model.steps import ACCOUNTS, Document, Step

EXCEEDED: Final = "403 QuotaExceeded"


def usage(bucket: Bucket) -> dict[str, int]:
    """Return a bucket's usage as the admin API reports it: its numbers of objects, versions and bytes.

    Noncurrent versions and the parts of unfinished uploads count. Delete markers do not.
    """
    sizes = [len(each.body) for own in bucket.objects.values() for each in own if not each.is_marker]
    upload_bytes = sum(len(part.body) for upload in bucket.uploads.values() for part in upload.parts.values())
    return {
        "objects": len(list(filter(bucket.current, bucket.objects))),
        "versions": len(sizes),
        "size_bytes": sum(sizes) + upload_bytes,
        "upload_bytes": upload_bytes,
    }


def check_quota(request: Request, bucket: Bucket, size_bytes: int, versions: int = 0) -> None:
    """Record QuotaExceeded if adding the given numbers of bytes and versions would exceed the bucket's quota.

    In a concurrent step on a bucket with a quota, the error is always allowed and never required.
    """
    quota = bucket.settings.get("quota", {})
    if quota and request.step.is_concurrent:  # writes in progress count in full
        request.may_fail(EXCEEDED)
        return
    for limit, used, added in (("bytes_max", "size_bytes", size_bytes), ("objects_max", "versions", versions)):
        if limit in quota and added > 0 and usage(bucket)[used] + added > quota[limit]:
            request.check(False, EXCEEDED)


def check_quota_for(request: Request, bucket: Bucket, key: str, version: Version) -> None:
    """Apply `check_quota` to the write of a new version, less any version that it replaces.

    A completed multipart upload adds no bytes, because its parts have been counted already.
    """
    replaced = None if bucket.versioning == "Enabled" else bucket.find(key, NULL)
    size_bytes = 0 if version.parts else len(version.body) - len(replaced.body if replaced else b"")
    check_quota(request, bucket, size_bytes, replaced is None or replaced.is_marker)


def administered_bucket(request: Request, *actions: str, if_absent: str = NOT_FOUND) -> Bucket:
    """Return the bucket of an admin request, after authorizing the given S3 actions on it.

    Raises:
        Refusal: An action is denied, or the bucket is missing. A missing bucket has the error `if_absent`, except that
            callers other than root get AccessDenied if any actions are given.
    """
    error = if_absent if principal_of(request).is_root or not actions else DENIED
    bucket = request.require(request.state.buckets.get(request["bucket"]), error)
    request.require(all(is_allowed(request, action, bucket) for action in actions), DENIED)
    return bucket


@rule("admin:PutBucketQuota")
def put_quota(request: Request) -> Document:
    authorize_admin(request)
    quota = administered_bucket(request).settings["quota"] = request.given("bytes_max", "objects_max")
    return quota


@rule("admin:GetBucketUsage")
def get_usage(request: Request) -> Document:
    bucket = administered_bucket(request, "s3:ListBucket")
    return {"usage": {"measured_ms": PRESENT, **usage(bucket)}, "quota": bucket.settings.get("quota", {})}


@rule("admin:ListBuckets")
def list_buckets(request: Request) -> Document:
    authorize_admin(request)
    items = [
        {"bucket": name, "owner": each.owner, "versioning": each.versioning, "quota": each.settings.get("quota", {})}
        for name, each in sorted(request.state.all_buckets.items())
    ]
    return {"items": [{**item, "created_ms": PRESENT} for item in items]}


@rule("admin:PutRateLimit")
def put_rate_limit(request: Request) -> Document:
    """Model setting or removing an account's rate limit, and return all limits as the predicted response.

    A limit changes no other prediction, since clients retry throttled requests.
    """
    authorize_admin(request)
    if limit := request.given("requests_per_s", "bytes_per_s"):
        request.check(min(limit.values()) > 0, INVALID)
        request.check(request["subject"] in ACCOUNTS, NOT_FOUND)
    changed = {**(request.state.rate_limits or {}), request["subject"]: limit}
    request.state.rate_limits = {subject: each for subject, each in changed.items() if each}
    return request.state.rate_limits


@rule("admin:ListRateLimits", "admin:ListNodeRateLimits")
def list_rate_limits(request: Request) -> Document:
    authorize_admin(request, "admin:ListRateLimits")
    request.check(request["node"] in (None, *request.state.nodes), NOT_FOUND)
    return request.state.rate_limits or {}


@rule("admin:ListAuditEvents", "admin:ListNodeAuditEvents")
def list_audit_events(request: Request) -> object:
    """Predict a page of the audit log: events that match the filters, newest first, and without secrets.

    The model does not track the events themselves. `operator:CheckAuditLog` compares them with the steps.
    """
    authorize_admin(request, "admin:ListAuditEvents")
    request.check(request["node"] in (None, *request.state.nodes), NOT_FOUND)

    def is_page(events: Sequence[Document]) -> bool:
        times = [each["time_ms"] for each in events]
        return times == sorted(times, reverse=True)[: request["limit"] or 100] and all(
            request.given("kind", "node").items() <= each.items()
            and (request["search"] or "") in json.dumps(each)
            and "secret-of-" not in json.dumps(each)
            for each in events
        )

    events = Satisfying("matching events without secrets, newest first", is_page)
    return events if request["node"] else {"events": events, "next_cursor": ANY, "missing": ANY}


@rule("operator:CheckAuditLog", "operator:CheckRateLimits")
def check_one_node(request: Request) -> None:
    """Allow the checks of the audit log and of rate limits only on a single node. The latter also needs a limit.

    Larger clusters run under faults, and a crash may lose events and refills the token buckets.
    """
    request.check(len(request.state.nodes) == 1, "there are several nodes")
    request.check(request.state.rate_limits or request.step.name == "CheckAuditLog", "there is no limit")


def read_back(state: State) -> Iterator[Step]:
    """Yield reads of each bucket's usage and quota, and of all rate limits, if the run uses these features."""
    if "quotas" in state.features:
        yield from (read("admin:GetBucketUsage", bucket=name, fresh=True) for name in state.own_buckets)
    if "rate_limits" in state.features:
        yield read("admin:ListRateLimits")
