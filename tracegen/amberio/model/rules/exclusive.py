"""The model's rules for buckets with an exclusive origin of their own (docs/operate/origins.md).

An exclusive origin is external storage to which only this cluster should write. Clients must not notice it, so their
requests have the ordinary rules. This module adds what the origin holds, and what follows when another writer changes
it.

`origin:X` is S3's operation X by the other writer, directly at the origin of the step's `Bucket`. `conflict:X` is a
request to the cluster for a key that the other writer has changed. Both are steps of `operator:WriteAtOrigin`, which
resolves its conflict before it ends.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Any, Final

from tracegen.amberio.model import access
from tracegen.amberio.model.patterns import ANY, Including, Satisfying, Unordered
from tracegen.amberio.model.request import NOT_FOUND, Request, read, rule
from tracegen.amberio.model.rules import uploads, versions
from tracegen.amberio.model.rules.limits import administered_bucket
from tracegen.amberio.model.rules.recovery import metadata_at_origin
from tracegen.amberio.model.state import NULL, Bucket, Conflict, ExclusiveOrigin, State, Version
from tracegen.amberio.model.steps import ROOT, Reply, Step

CONFLICT: Final = "409 OriginConflict"
MISSING: Final = "404 NoSuchKey"
LONG_TTL_S: Final = 10**9
"""A TTL that outlasts a run. Without another writer, clients must not notice that the index answers them."""


@rule("operator:AttachExclusive")
def attach(request: Request) -> None:
    """Model attaching a bucket to an exclusive origin.

    The step's parameter `existing` lists the objects that the origin already has, which appear in the bucket. The
    transfer of the bucket's own objects continues during the next steps, as it does after a move.
    """
    bucket = administered_bucket(request)
    request.check(not bucket.exclusive, "it is attached")
    bucket.exclusive = ExclusiveOrigin(request["url"], request["mode"], _rules_in(request))
    bucket.generations.clear()
    for put in request["existing"] or ():
        request.check(put["Key"] not in bucket.objects, "that would be a conflict")
        request.check({"lifecycle", "quota"}.isdisjoint(bucket.settings), "it would count once it is looked up")
        bucket.add(put["Key"], _foreign(request.inner("origin:PutObject", **put)))
        bucket.exclusive.is_shipped[put["Key"]] = True


@rule("operator:ChangeExclusive")
def change(request: Request) -> None:
    _, origin = _attached(request)
    was_partial, origin.mode = origin.is_partial, request["mode"] or origin.mode
    if request["rules"] is not None:
        origin.rules = _rules_in(request)
    if request["url"]:
        request.check(not (was_partial or origin.is_partial), "a move is refused with the mode none")
        origin.url, origin.is_shipped = request["url"], dict.fromkeys(origin.is_shipped, False)


@rule("operator:FlushExclusive")
def flush(request: Request) -> None:
    bucket, origin = _attached(request)
    origin.is_shipped |= {key: True for key in (*origin.is_shipped, *bucket.objects) if origin.mode_of(key) != "none"}


@rule("operator:ManageExclusive")
def manage(request: Request) -> None:
    """Check that a command which moves bodies to or from the origin must succeed. Clients must not notice it."""
    bucket, _ = _attached(request)
    if key := request["key"]:
        request.require(bucket.current(key), "there is no such object")
        request.check("origin_faults" not in request.state.features, "the origin may refuse the object")
        if request["command"] == "RestoreFromOrigin":
            request.check(not any(each.is_foreign for each in bucket.objects[key]), "the origin keeps foreign objects")


@rule("operator:AwaitEviction")
def await_eviction(request: Request) -> None:
    request.require(any(each.exclusive for each in request.state.buckets.values()), "there is nothing to evict")


@rule("operator:DetachExclusive")
def detach(request: Request) -> None:
    bucket, origin = _attached(request)
    bucket.exclusive = None
    if request["objects"] == "leave":
        is_predictable = {"object-lock", "quota"}.isdisjoint(bucket.settings) and not origin.is_partial
        request.check(is_predictable, "the model does not say what is left")
        bucket.objects = {key: own for key, own in bucket.objects.items() if not _is_plain(own)}


@rule("origin:GetObject", "origin:GetObjectTagging")
def read_at_origin(request: Request) -> object:
    """Predict a read of an object or its tags directly at the bucket's exclusive origin.

    The origin has the current version as an ordinary object. During a conflict, it still has the other writer's object.
    If the key may not have been shipped (sent to the origin) yet, any object or none is allowed.
    """
    (bucket, origin), key = _attached(request), request["Key"]
    conflict = origin.conflict if origin.conflict and origin.conflict.key == key else None
    if not conflict and not origin.is_shipped.get(key):
        request.may_fail(MISSING)
        return ANY
    if conflict and not conflict.theirs:  # ours may have been shipped again, which destroys nothing
        _or_else(request, None)
    version = request.require(conflict.theirs if conflict else bucket.current(key), MISSING)
    if request.step.name == "GetObjectTagging":
        return {"TagSet": Unordered(access.tag_set(version.tags)), "VersionId": ANY}
    ciphertext = Satisfying("ciphertext", lambda found: len(found) > len(version.body) and found != version.body)
    metadata = {name: ANY if value.startswith("=?") else value for name, value in metadata_at_origin(version).items()}
    headers = {name: version.headers.get(name) for name in versions.STORED_HEADERS if "Website" not in name}
    body = ciphertext if version.encryption else version.body
    return Including(headers | {"Body": body, "Metadata": metadata, "TagCount": len(version.tags) or None})


# -- other writers


@rule("operator:WriteAtOrigin")
def write_at_origin(request: Request) -> None:
    """Check the preconditions for staging a conflict with another writer at an exclusive origin.

    The state is changed not by this rule, but by the steps that `steps_of_conflict` yields.
    """
    bucket, origin = _attached(request)
    request.check(origin.mode_of(request["Key"]) != "none", "the key may never be shipped")
    rules = {"quota", "lifecycle", "notification", "replication", "object-lock"}
    request.check(rules.isdisjoint(bucket.settings), "it has rules")
    if not bucket.current(request["Key"]):
        request.check(request["theirs"], "there is nothing to delete")
        request.check({"collection", "days"}.isdisjoint(request.state.features), "a tombstone may go at any time")


def steps_of_conflict(state: State, step: Step) -> Iterator[Step]:
    """Expand `operator:WriteAtOrigin` into the steps that create and resolve a conflict at an origin.

    Another writer changes a key directly at the origin, clients continue to use the key, and an operator chooses which
    side wins. The step's parameters include:

    - `theirs`: the parameters of the other writer's PutObject. Without them, that writer deletes the object.
    - `blind`: the parameters of a client's PutObject that is sent before any client has read the key.
    - `ours`: the clients' further requests, as pairs of an operation's name and its parameters.
    - `keeps_ours`: whether the operator first tries to keep the cluster's version.
    """
    given = step.parameters
    in_bucket = partial(Step, step.number, ROOT, Bucket=given["Bucket"])
    of_key, origin = partial(in_bucket, Key=given["Key"]), state.buckets[given["Bucket"]].exclusive
    assert origin is not None
    flushing = Step(step.number, ROOT, "operator:FlushExclusive", bucket=given["Bucket"])
    changing = Step(step.number, ROOT, "operator:ChangeExclusive", bucket=given["Bucket"])
    yield changing.but(ttl_s=0)  # Within the TTL, a list would not show whether the key has a register.
    yield flushing.but(finalizes=True, then=given.get("then"))
    yield of_key(
        "origin:PutObject" if "theirs" in given else "origin:DeleteObject", url=origin.url, **given.get("theirs", {})
    )
    yield in_bucket("conflict:ListObjectsV2", EncodingType="url")
    if "blind" in given:
        yield of_key("conflict:PutObject", position=-2, **given["blind"])
    yield of_key("conflict:HeadObject", position=-1)  # a key without a register is admitted by reading it
    for position, (name, parameters) in enumerate(given.get("ours", ())):
        yield of_key(f"conflict:{name}", position=position, **parameters)
    yield flushing
    yield of_key("origin:GetObject", url=origin.url)
    if given.get("keeps_ours"):
        yield of_key("archive:KeepOurs")
    yield of_key("archive:TakeTheirs")
    yield flushing
    yield changing.but(ttl_s=LONG_TTL_S)


@rule("origin:PutObject", "origin:DeleteObject")
def write_theirs(request: Request) -> object:
    theirs = replace(_foreign(request), needs_admission=True) if request["Body"] else None
    _attached(request)[1].conflict = Conflict(request["Key"], theirs)
    return ANY


@rule("conflict:ListObjectsV2")
def list_either(request: Request) -> Any:
    """Predict a listing after another writer has changed a key at the origin.

    The response reveals whether the cluster has a register (its own record) for the key. Without a register there is no
    conflict, and the cluster serves what the origin has.
    """
    bucket, origin = _attached(request)
    if origin.conflict:
        own = bucket.objects.get(origin.conflict.key)
        if not own or (_is_plain(own) and (own[0].is_imported or request.state.forgets_registers)):
            request.otherwise = request.state.copy()
            adopting, its_origin = _attached(Request(request.otherwise, request.step))
            _adopt(request, adopting)
            its_origin.unread = origin.conflict if origin.conflict.theirs else None
    return _by_s3(request)


@rule("conflict:GetObject", "conflict:HeadObject")
def read_ours(request: Request) -> Any:
    _attached(request)[1].unread = None
    if request.step.name == "GetObject":
        _may_miss_body(request)
    return _by_s3(request)


@rule("conflict:PutObject", "conflict:DeleteObject", is_idempotent=True)
def write_ours(request: Request) -> Any:
    """Model a client's put or delete of a key that another writer has changed at the origin.

    In the mode `write_through`, a conflicting write fails with OriginConflict although it takes effect in the cluster.
    """
    bucket, origin = _attached(request)
    before = bucket.objects.get(request["Key"])
    if bucket.versioning == "Enabled":
        _may_miss_body(request)
    response = _by_s3(request)
    origin.conflict, origin.unread = origin.conflict or origin.unread, None
    if not origin.conflict:
        return response
    if before is bucket.objects.get(request["Key"]):
        request.may_fail(CONFLICT)  # a delete that finds a tombstone ships it again
        return response
    origin.conflict = origin.conflict._replace(is_written=True) if origin.conflict.theirs else None
    return Reply(error=CONFLICT) if origin.conflict and origin.mode_of(request["Key"]) == "write_through" else response


@rule("conflict:PutObjectTagging", is_idempotent=True)
def tag_ours(request: Request) -> Any:
    """Model a client's PutObjectTagging of a key that another writer has changed at the origin.

    The new tags are sent to the origin together with the body, if the cluster still has the body.
    """
    bucket, origin = _attached(request)
    _may_miss_body(request)
    before, response, conflict = bucket.current(request["Key"]), _by_s3(request), origin.conflict
    if conflict and before == bucket.current(request["Key"]):  # the same tags need not be shipped
        request.may_fail(CONFLICT)
        return response
    if conflict and origin.mode_of(conflict.key) == "write_through" and (conflict.theirs or conflict.is_missed):
        return Reply(error=CONFLICT if conflict.theirs else MISSING)
    return response


@rule("archive:KeepOurs", "archive:TakeTheirs")
def resolve(request: Request) -> object:
    bucket, origin = _attached(request)
    request.require(origin.conflict, NOT_FOUND)
    if request.step.name == "TakeTheirs":
        _adopt(request, bucket)
    elif _may_be_evicted(bucket):
        request.may_fail("409 GenerationConflict")
    origin.conflict = None
    return ANY


def _adopt(request: Request, bucket: Bucket) -> None:
    """Resolve a conflict by making the other writer's object or deletion current. Versions with an id are kept."""
    assert bucket.exclusive and bucket.exclusive.conflict
    (key, theirs, *_), bucket.exclusive.conflict = bucket.exclusive.conflict, None
    if (ours := bucket.find(key)) and ours.id != NULL:
        version = theirs or Version(is_marker=True, modified=request.now("Time of the marker"))
        bucket.add(key, replace(version, id=request.chosen("Their VersionId")))
    elif theirs:
        bucket.add(key, theirs)
    elif _is_plain(bucket.objects[key]):
        bucket.remove(key, NULL)
    else:
        bucket.add(key, Version(is_marker=True, modified=request.now("Time of the marker")))


def _may_miss_body(request: Request) -> None:
    """Allow a request to fail because it needs an evicted body that another writer has replaced or deleted.

    After such a failure, the cluster knows of the conflict.
    """
    bucket, origin = _attached(request)
    if not origin.conflict or not _may_be_evicted(bucket):
        return
    if origin.conflict.is_missed:
        request.may_fail(CONFLICT if origin.conflict.theirs else MISSING)
    else:
        _or_else(request, origin.conflict._replace(is_missed=True))


def _or_else(request: Request, conflict: Conflict | None) -> None:
    request.otherwise = request.state.copy()
    _attached(Request(request.otherwise, request.step))[1].conflict = conflict


def _may_be_evicted(bucket: Bucket) -> bool:
    conflict = bucket.exclusive and bucket.exclusive.conflict
    return bool(conflict and not conflict.is_written and (ours := bucket.current(conflict.key)) and ours.id == NULL)


def _is_plain(own: tuple[Version, ...]) -> bool:
    """Return whether a key has only a null version with a body, which an origin holds as an ordinary object."""
    return [(each.id, each.is_marker) for each in own] == [(NULL, False)]


def _foreign(put: Request) -> Version:
    """Return the version that the cluster serves for another writer's PutObject at the origin."""
    version = Version(
        body=bytes(put["Body"]),
        modified=versions.time_of(put, f"Time of {put['Key']}"),
        headers={"ContentType": "binary/octet-stream", **put.given(*versions.STORED_HEADERS)},
        tags=access.requested_tags(put),
        is_imported=True,
        is_foreign=True,
    )
    if starts := put["part_starts"]:  # The cluster imports the ETag, but not the boundaries of the parts.
        return replace(version, etag=uploads.multipart_etag(uploads.split(version.body, starts)))
    return replace(version, etag=versions.etag_of(put, version, version.body))


def _rules_in(request: Request) -> dict[str, str]:
    return {each["prefix"]: each["mode"] for each in request["rules"] or ()}


def _attached(request: Request) -> tuple[Bucket, ExclusiveOrigin]:
    bucket = request.require(request.state.buckets.get(request["Bucket"] or request["bucket"]), NOT_FOUND)
    return bucket, request.require(bucket.exclusive, "it has no exclusive origin")


def _by_s3(request: Request) -> Any:
    inner = request.inner(f"s3:{request.step.name}", **request.step.arguments)
    inner.attempt += f" of request {request['position']}"
    return inner.apply()


def admitting_reads(state: State) -> Iterator[Step]:
    """Yield the reads after which a recovered site may again replace the objects of other writers.

    These reads avoid the defect "A recovered site forgets which foreign objects it may replace" (docs/known-issues.md).
    """
    for bucket in state.buckets.values():
        for key in bucket.objects:
            if (version := bucket.current(key)) and version.needs_admission:
                yield read("s3:HeadObject", Bucket=bucket.name, Key=key)


def read_back(state: State) -> Iterator[Step]:
    """Yield direct reads at the exclusive origins for each key whose latest change must have arrived there."""
    for bucket in state.buckets.values():
        if origin := bucket.exclusive:
            for key in filter(origin.is_shipped.get, origin.is_shipped):
                yield read("origin:GetObject", Bucket=bucket.name, Key=key, url=origin.url)
                if (version := bucket.current(key)) and version.tags:
                    yield read("origin:GetObjectTagging", Bucket=bucket.name, Key=key, url=origin.url)
