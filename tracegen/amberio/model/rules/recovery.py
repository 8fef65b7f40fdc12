"""The model's rules for configuration backups and site recovery (docs/operate/recovery.md#back-up, recovery.md)."""

from dataclasses import replace
from itertools import accumulate
from typing import Final

from tracegen.amberio.model.access import CANNED, PRIVATE
from tracegen.amberio.model.patterns import Including, OneOf, Satisfying, difference
from tracegen.amberio.model.principals import DENIED, account_id, principal_of
from tracegen.amberio.model.request import INVALID, Request, rule
from tracegen.amberio.model.rules.iam import accounts
from tracegen.amberio.model.state import Bucket, Snapshot, State, Version
from tracegen.amberio.model.steps import Document, Step

_OF_CLUSTERS: Final = ("faults", "full_disks", "log_follower", "wrong_clocks", "repairs", "membership", "erasure")
"""The features that need three nodes."""
INTERRUPTIBLE: Final = (
    *("s3:PutObject", "s3:DeleteObject", "s3:CompleteMultipartUpload", "s3:PutObjectTagging"),
    *("s3:PutBucketTagging", "s3:PutBucketCors"),
)
"""The writes during which a site may be lost. Each changes one object or one setting, and depends on no other."""
_WITH_EFFECTS: Final = frozenset(("notification", "replication", "logging", "quota"))


@rule("admin:ExportConfiguration", is_idempotent=True)
def export_configuration(request: Request) -> Document:
    request.require(principal_of(request).is_root, DENIED)
    request.state.backups[registers := request.chosen("Registers")] = Snapshot(request.state.copy())
    return {
        "format": 1,
        "registers": registers if request.state.buckets else OneOf((registers, None)),
        "left_out": [],
    }


@rule("admin:ImportConfiguration")
def import_configuration(request: Request) -> object:
    request.require(principal_of(request).is_root, DENIED)
    request.require(not isinstance(registers := request["backup"]["registers"], dict), INVALID)
    saved = request.require(request.state.backups.get(registers), INVALID).state
    state = request.state.copy() if request["dry_run"] else request.state
    if saved.rate_limits is not None and (state.rate_limits is None or request["replace"]):
        state.rate_limits = saved.rate_limits
    results = {
        f"/c/iam/{account_id(name)}": accounts.restore(state, saved, name, may_replace=request["replace"])
        for name in saved.accounts
    }
    results |= {f"/b/{name}": _restore(request, state, each) for name, each in saved.buckets.items()}
    keys = sum(bool(each.origin and each.origin.key) for each in saved.buckets.values())

    def is_complete(found: Document | None) -> bool:
        has_keys = sum(path.startswith("/c/origin-keys/") for path in found or ()) >= keys
        return has_keys and not difference(Including(results), found, {})

    return Satisfying(f"{results} and {keys} keys of origins", is_complete) if keys else Including(results)


def _restore(request: Request, state: State, saved: Bucket) -> str:
    found, wanted = state.buckets.get(saved.name), replace(saved.copy(), generations={})
    if found is None:
        blobs = None if saved.origin else state.outside.pop(saved.name, None)
        objects = blobs.objects if blobs else {}
        state.buckets[saved.name] = replace(wanted, objects=objects, uploads={}, creation=request.now())
        return "created"
    if found.origin != saved.origin:
        return "different"
    if _configuration(found) == _configuration(saved):
        return "same"
    is_own = found.owner in ("", saved.owner) or found.identity == saved.identity
    keeps_versions = saved.versioning == "Enabled" or found.versioning in ("", saved.versioning)
    keeps_lock = found.settings.get("object-lock") in (None, saved.settings.get("object-lock"))
    if not (request["replace"] and is_own and keeps_versions and keeps_lock):
        return "different"
    wanted.created = found.created
    state.buckets[saved.name] = replace(wanted, objects=found.objects, uploads=found.uploads, creation=found.identity)
    return "replaced"


def _configuration(bucket: Bucket) -> object:
    settings = {name: each for name, each in bucket.settings.items() if each and each != {"Payer": "BucketOwner"}}
    return bucket.owner, bucket.versioning, bucket.grants, settings, "policy" in settings and bucket.bindings


@rule("operator:LoseSite")
def lose_site(request: Request) -> None:
    """Model the loss of all the cluster's disks, and the recovery from its origin.

    Everything is recovered except unfinished uploads, and the objects of buckets that have no origin.
    """
    state, has_archive = request.state, request.state.origin_mode != "none"
    request.require("site_loss" in state.features, "the cluster is not set up for it")
    request.require(has_archive or any(each.exclusive for each in state.buckets.values()), "there is no checkpoint")
    request.require(has_archive or not state.lake.warehouse, "the model does not say what is left of tables")
    is_partial = any(each.exclusive and each.exclusive.is_partial for each in state.buckets.values())
    request.require(not is_partial, "the model does not say which keys of the mode none were shipped")
    request.require(not state.outbox, "these deliveries would be lost")
    if request["nodes"]:
        request.require("resizing" in state.features, "there are no other machines")
        request.require(request["nodes"] >= 3 or state.features.isdisjoint(_OF_CLUSTERS), "too few nodes")
    state.nodes = state.founders = members_after(state, request["nodes"])
    state.factor, state.is_recovered = min(len(state.nodes), 3), True
    shown = [each for each in state.own_buckets.values() if not state.is_logged(each.name)]
    for bucket in (*shown, *state.outside.values()):
        kept = bucket.objects if is_at_origin(state, bucket) else {}
        bucket.objects = {key: tuple(replace(each, is_imported=True) for each in own) for key, own in kept.items()}
        bucket.uploads, bucket.generations = {}, {}
        if bucket.exclusive and request.step.is_concurrent:  # A version's record may have arrived without its object.
            bucket.exclusive.is_shipped = dict.fromkeys(bucket.exclusive.is_shipped, False)


def shows_only_at_origin(state: State, bucket: Bucket) -> bool:
    """Return whether an origin is the only place where a write to the bucket can outlive the cluster's disks.

    The bucket must have an origin, and use no log tier, notifications, replication, access logging or quota.
    """
    return (
        is_at_origin(state, bucket) and not state.is_logged(bucket.name) and _WITH_EFFECTS.isdisjoint(bucket.settings)
    )


def is_interruptible(state: State, write: Step) -> bool:
    """Return whether the model can predict the loss of the site during this write."""
    bucket = state.own_buckets.get(write.parameters.get("Bucket", ""))
    return bucket is not None and shows_only_at_origin(state, bucket) and "lifecycle" not in bucket.settings


def survives_once_acknowledged(state: State, write: Step) -> bool:
    """Return whether an acknowledged write must survive the immediate loss of all the cluster's disks.

    It must if its key, or for a setting its bucket's origin, has the mode `write_through`. The write must satisfy
    `is_interruptible`.
    """
    origin = state.buckets[write.parameters["Bucket"]].exclusive
    return (origin.mode_of(write.parameters.get("Key", "")) if origin else state.origin_mode) == "write_through"


def members_after(state: State, count: int | None) -> tuple[str, ...]:
    """Return the ids of the `count` nodes of a recovered site. For 0 or None, return the lost site's first members."""
    return tuple(f"n{number + 1}" for number in range(count)) if count else state.founders


def is_at_origin(state: State, bucket: Bucket) -> bool:
    """Return whether a bucket's objects are copied to an exclusive origin, and so outlive the cluster's disks."""
    return bool(bucket.exclusive) or state.origin_mode != "none"


def metadata_at_origin(version: Version) -> dict[str, str]:
    """Return the part of a version's user metadata that fits at an origin (docs/operate/origins.md)."""
    pairs = sorted(version.headers.get("Metadata", {}).items())
    sizes = accumulate(len(name) + len(value) for name, value in pairs)
    return dict(pair for pair, size_bytes in zip(pairs, sizes, strict=True) if size_bytes <= 1700)


def is_public(version: Version) -> bool:
    """Return whether a version belongs to the bucket's owner and has exactly the ACL `public-read`."""
    return not version.owner and version.grants == PRIVATE.union(CANNED["public-read"])
