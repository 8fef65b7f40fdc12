"""The preview of lifecycle rules (docs/use/buckets.md): what the job's first pass would do on a later day."""

from collections.abc import Iterator
from dataclasses import replace

from tracegen.amberio.model.patterns import ANY, PRESENT, OneOf, Unordered
from tracegen.amberio.model.request import Request, rule
from tracegen.amberio.model.rules import lifecycle
from tracegen.amberio.model.rules.limits import administered_bucket
from tracegen.amberio.model.rules.versions import is_locked
from tracegen.amberio.model.state import Bucket
from tracegen.amberio.model.steps import Document


@rule("admin:GetLifecycleSteps")
def preview(request: Request) -> Document:
    """Predict the actions that the admin API's preview of a bucket's lifecycle rules lists.

    The model runs one pass on a copy of the bucket, and reports the differences. The copy has no object locks, and has
    versioning enabled so that every expiration leaves a delete marker.
    """
    rights = ("s3:GetLifecycleConfiguration", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads")
    bucket = administered_bucket(request, *rights, if_absent="404 NoSuchBucket")
    rules = request.require(bucket.settings.get("lifecycle"), "404 NoSuchLifecycleConfiguration")["Rules"]
    rules = [{**each, "Status": "Enabled"} for each in rules if request["disabled"] or each["Status"] == "Enabled"]
    after = replace(bucket.copy(), versioning="Enabled", settings={"lifecycle": {"Rules": rules}})
    for key, own in bucket.objects.items():
        after.objects[key] = tuple(replace(each, retention=None, legal_hold="") for each in own)
    day = request.state.day + (request["in_days"] or 0)
    evicts, features = lifecycle.can_transition(request.state, bucket), request.state.features | {"eviction"}
    then = replace(request.state.copy(), day=day, buckets={bucket.name: after}, features=features)
    list(lifecycle.run_job(Request(then, request.step)))
    reason = {"rule": OneOf([each["ID"] for each in rules]), "due_ms": PRESENT, "why": PRESENT}
    return {"steps": Unordered([{**each, **reason} for each in _changes(bucket, after, day, evicts)])}


def _changes(bucket: Bucket, after: Bucket, day: int, evicts: bool) -> Iterator[Document]:
    for upload_id, upload in bucket.uploads.items():
        if upload_id not in after.uploads:
            yield {"key": upload.key, "version": upload_id, "action": "abort_upload"}
    for key, (newest, *older) in bucket.objects.items():
        named = {"key": key, "version": newest.id, "held_by": ANY if "replication" in bucket.settings else ""}
        for version in (each for each in older if not after.find(key, each.id)):
            held = {"held_by": "object lock"} if is_locked(version, day) else {}
            yield {**named, **held, "version": version.id, "action": "delete_noncurrent"}
        if (left := after.find(key)) is None or left.id != newest.id:
            yield named | {"action": "expire" if left else "delete_marker"}
        for version in (newest, *older):
            if (left := after.find(key, version.id)) and left.storage_class != version.storage_class:
                yield named | {"version": version.id, "action": "transition"} | ({} if evicts else {"held_by": PRESENT})
