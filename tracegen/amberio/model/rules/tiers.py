"""The model's rules for the default origin and the log tier (docs/operate/origins.md, docs/use/log-tier.md)."""

from dataclasses import replace
from typing import Final

from tracegen.amberio.model.access import bucket_of, is_allowed, require_payment
from tracegen.amberio.model.lakehouse import WAREHOUSE
from tracegen.amberio.model.patterns import ANY, PRESENT, Including, OneOf, Satisfying
from tracegen.amberio.model.principals import DENIED, authorize_admin, principal_of
from tracegen.amberio.model.request import INVALID, NOT_FOUND, Request, rule
from tracegen.amberio.model.rules import versions
from tracegen.amberio.model.state import HISTORY_DAYS, Bucket, Snapshot
from tracegen.amberio.model.steps import Document

PAST_READS: Final = {
    **dict.fromkeys(("GetObject", "HeadObject"), "s3:GetObjectVersion"),
    **dict.fromkeys(("ListObjects", "ListObjectsV2", "ListObjectVersions"), "s3:ListBucketVersions"),
}
"""The S3 operations that can read at a past sequence number of the log, each with the IAM action it needs."""


@rule("s3:RestoreObject", is_idempotent=True)
def restore_object(request: Request) -> Document:
    request.check((days := request["RestoreRequest"]["Days"]) > 0, INVALID)
    bucket, today = bucket_of(request), request.state.day
    request.require(is_allowed(request, "s3:RestoreObject", bucket, request["Key"]), DENIED)
    version = versions.authorized_version(request, "s3:RestoreObject", bucket)
    if version.restored_until is None:
        request.fail("403 InvalidObjectState")
    versions.amend(request, bucket, "ObjectRestore:Completed", replace(version, restored_until=today + days + 1))
    status = OneOf((202, None)) if request.step.is_repeated else 202  # a retry finds it restored, and gets 200
    return {} if version.restored_until > today else {"HTTPStatus": status}


# -- shipping to the origin


@rule("admin:GetShippingStatus")
def get_shipping_status(request: Request) -> object:
    authorize_admin(request)
    return Including({"mode": request.state.origin_mode})


@rule("archive:ListIndex")
def list_index(request: Request) -> object:
    """Predict the undeleted paths under a prefix in a node's index of what it ships to the origin.

    On several nodes, after a recovery, or for a logged bucket, the index may lack paths, so only their prefix is
    checked.
    """
    state, name, prefix = request.state, request["Bucket"], request["Key"]
    bucket, is_root = state.buckets.get(name), principal_of(request).is_root
    keys = {"s3:prefix": prefix, "s3:max-keys": request["limit"]}
    request.require(
        is_root or (bucket and is_allowed(request, "s3:ListBucketVersions", bucket, None, keys=keys)), DENIED
    )
    if bucket:
        require_payment(request, bucket)
    if state.is_logged(name) and not is_root:  # which also sees the deletions of a former bucket
        return []
    if state.nodes[1:] or state.is_recovered or state.is_logged(name) or not bucket:
        return Satisfying("in the prefix", lambda items: all(at["path"].startswith(f"{name}/{prefix}") for at in items))
    live = [(key, bucket.current(key)) for key in sorted(bucket.objects) if key.startswith(prefix)]
    return [Including({"path": f"{name}/{key}", "size_bytes": len(each.body)}) for key, each in live if each]


@rule("admin:ShipToOrigin", "admin:RestoreFromOrigin", "admin:ResolveQuarantine")
def change_origin(request: Request) -> Document:
    authorize_admin(request)
    names = {"ShipToOrigin": "Ship", "RestoreFromOrigin": "Restore"}
    name, path = names.get(request.step.name) or request["decision"].title(), request["path"]
    bucket_name, _, key = path.partition("/")
    bucket = request.state.buckets.get(bucket_name)
    current = bucket.current(key) if bucket else None
    request.require(name != "Drop", NOT_FOUND)  # nothing is quarantined between steps
    if name == "Restore":
        if bucket and current:
            versions.may_be_foreign(request, bucket, current)
        size_bytes = len(request.require(bucket.find(key) if bucket else None, NOT_FOUND).body)
        return {"path": path, "size_bytes": size_bytes, "may_be_evicted": "eviction" in request.state.features}
    is_logged = request.state.is_logged(bucket_name)
    request.require(not is_logged or name == "Retry", INVALID)
    if is_logged or not current:
        request.may_fail(NOT_FOUND)  # unless there is a deletion to ship
    return {"path": path, "generation": PRESENT, "target": Satisfying("its key", lambda text: text.endswith(path))}


@rule("operator:AwaitArchive")
def await_origin(request: Request) -> None:
    request.require("archive" in request.state.features, "no origin")


@rule("operator:PutDuringOutage")
def put_during_outage(request: Request) -> None:
    state = request.state
    request.require(state.is_shipped(request["Bucket"]) and "directory_archive" not in state.features, "no route")
    request.require("lifecycle" not in bucket_of(request).settings, "it might expire before it is shipped")
    request.inner("s3:PutObject", **request.step.arguments).apply()
    request.check(not request.optional_errors, "the write might be refused")


# -- the log


@rule("admin:GetLogStatus")
def get_log_status(request: Request) -> object:
    _authorize_for_log(request)
    roles = ("member", "shipper", *(["follower"] if "log_follower" in request.state.features else []))
    return Including({"node_id": OneOf(request.state.nodes), "role": OneOf(roles)})


@rule("admin:ReleaseLog", "admin:RunRestoreDrill", is_idempotent=True)
def show_end_of_log(request: Request) -> object:
    """Predict ReleaseLog or RunRestoreDrill, whose response shows the log's last sequence number.

    The model saves its state under that number, so that later steps can read or restore this point in history.
    """
    _authorize_for_log(request)
    request.check((request["seq"] or 0) >= 0, INVALID)
    request.state.history[request.chosen("Seq")] = Snapshot(request.state.copy())
    return Including({"last": request.chosen("Seq"), "problems": []})


@rule("admin:ForgetLog")
def forget_log(request: Request) -> None:
    authorize_admin(request)
    request.fail(INVALID if request["name"] == "amberio-log" and "log_tier" in request.state.features else NOT_FOUND)


@rule(*(f"past:{name}" for name in PAST_READS))
def read_the_past(request: Request) -> object:
    """Predict an S3 read at a past sequence number of the log (the header `x-amberio-at-seq`).

    The read sees the objects of that time, under the bucket's current settings.
    """
    name, state = request.step.name, request.state.copy()
    inner = request.inner(f"s3:{name}", **request.step.arguments)
    inner.state = state
    bucket = bucket_of(inner)
    request.check(state.is_logged(bucket.name), "400 InvalidRequest")
    request.check(is_allowed(inner, PAST_READS[name], bucket, request["Key"]), DENIED)
    then = _bucket_then(request, bucket.name, INVALID)
    request.check(then and then.identity == bucket.identity, "404 NoSuchBucket")
    bucket.objects = then.objects if then else {}
    return inner.apply()


@rule("admin:RehydrateBucket")
def rehydrate_bucket(request: Request) -> Document:
    bucket = _logged_bucket(request)
    keys = [key for key in bucket.objects if bucket.current(key) and key.startswith(request["prefix"])]
    return {"objects": len(keys), "size_bytes": ANY}


@rule("admin:RestoreBucket")
def restore_bucket(request: Request) -> Document:
    if request["bucket"] == WAREHOUSE:
        return _restore_warehouse(request)
    bucket = _logged_bucket(request)
    then = _bucket_then(request, bucket.name, "400 HistoryExpired")
    request.check(not then or then.identity == bucket.identity or then.owner == bucket.owner, INVALID)
    old, new, locked = then.objects if then else {}, dict(bucket.objects), []
    for key in sorted(key for key in old | new if key.startswith(request["prefix"])):
        if any(each.retention or each.legal_hold == "ON" for each in new.get(key, ()) if each not in old.get(key, ())):
            locked.append(f"{bucket.name}/{key}")
        else:
            new[key] = old.get(key, ())
    changed = [bool(own) for key, own in new.items() if own != bucket.objects.get(key)]
    if not request["dry_run"]:
        bucket.objects = {key: own for key, own in new.items() if own}
        bucket.generations.clear()
    restored = OneOf(range(sum(changed), len(old) + 1))  # also those that differ in ways that users do not see
    return {"restored": restored, "deleted": changed.count(False), "unchanged": ANY, "locked": locked}


def _restore_warehouse(request: Request) -> Document:
    """Model RestoreBucket on the bucket of tables, which is refused if it would affect any table or view."""
    _authorize_for_log(request)
    lake = request.state.lake
    request.require(lake.warehouse, "404 NoSuchBucket")
    request.require("logged_tables" in request.state.features, INVALID)
    then = request.require(request.state.history.get(request["at"]), INVALID).state
    if then.day + HISTORY_DAYS <= request.state.day:
        request.may_fail("400 HistoryExpired")
    files = [None, *(each.metadata_file for each in (*then.lake.entries.values(), *then.lake.dropped.values()))]
    request.check(all(each.metadata_file in files for each in lake.entries.values()), INVALID)
    for name in [name for name, each in lake.dropped.items() if each.metadata_file not in files]:
        del lake.dropped[name]
    return {"restored": ANY, "deleted": ANY, "unchanged": ANY, "locked": []}


def _authorize_for_log(request: Request) -> None:
    authorize_admin(request)
    request.check("log_tier" in request.state.features, INVALID)


def _logged_bucket(request: Request) -> Bucket:
    _authorize_for_log(request)
    bucket = request.require(request.state.buckets.get(request["bucket"]), "404 NoSuchBucket")
    request.require(request.state.is_logged(bucket.name), INVALID)
    return bucket


def _bucket_then(request: Request, name: str, if_expired: str) -> Bucket | None:
    """Return a bucket as the log had it at the step's sequence number `at`, or None if it was not there.

    The error `if_expired` is allowed if that point is older than the log's retention.
    """
    if not (snapshot := request.state.history.get(request["at"])):
        request.check(False, INVALID)
        return None
    if (then := snapshot.state).day + HISTORY_DAYS <= request.state.day:
        request.may_fail(if_expired)
    return then.buckets.get(name) if then.is_logged(name) else None


@rule("operator:SetLoggedBuckets")
def set_logged_buckets(request: Request) -> None:
    """Model a change of `log.buckets`, the setting that names the buckets which the log tier stores.

    Only unused names are added or removed, because a node refuses to start with a list that would hide data.
    """
    state = request.state
    request.require("log_tier" in state.features, "no log")
    request.require("logged_tables" not in state.features, "the warehouse must stay in the log")
    changed = request.require(set(state.logged) ^ set(request["names"]), "no change")
    request.require(changed.isdisjoint({*state.buckets, *state.outside}), "data would be hidden")
    state.logged = tuple(request["names"])


@rule("operator:ReplaceLog")
def replace_log(request: Request) -> None:
    """Check that a logged bucket exists, so that the log can be lost and rebuilt from the origin.

    The state does not change, because the log is lost only once the cluster reports that the origin has all of it.
    """
    request.require(any(map(request.state.is_logged, request.state.buckets)), "the log may be empty")


@rule("operator:GiveUpLog")
def give_up_log(request: Request) -> None:
    """Model the removal of the log tier: its buckets disappear."""
    state = request.state
    replace_log(request)
    request.require("logged_tables" not in state.features, "tables would be hidden")
    request.require(not state.outbox, "deliveries would wait for a hidden bucket")
    for name in state.logged:
        state.buckets.pop(name, None)
    state.logged = ()
    state.features -= {"log_tier"}
