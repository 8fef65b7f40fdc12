"""Backups of the configuration, and the rebuild of a lost cluster from its archive (docs/operate/backup.md)."""

from dataclasses import replace
from itertools import accumulate
from typing import Final

from tracegen.systems.amberio.model.access import CANNED, PRIVATE
from tracegen.systems.amberio.model.patterns import Including, OneOf, Unordered
from tracegen.systems.amberio.model.principals import DENIED, account_id, principal_of
from tracegen.systems.amberio.model.request import INVALID, Request, rule
from tracegen.systems.amberio.model.rules.iam import accounts
from tracegen.systems.amberio.model.state import Bucket, Snapshot, State, Version
from tracegen.systems.amberio.model.steps import ROOT, Document, Moment

_BLOCKS: Final = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
_CLOSED: Final = Bucket("", "", Moment(0), settings={"publicAccessBlock": dict.fromkeys(_BLOCKS, True)})
"""What an import creates."""
_OUTSIDE_THE_DISKS: Final = (
    "features",
    "founders",
    "day",
    "learned",
    "logged",
    "history",
    "backups",
    "sessions",
    "notified",
    "are_targets_up",
    "cloud",
)
"""The fields of `State` that a rebuild leaves as they are."""


@rule("admin:ExportConfiguration", is_idempotent=True)
def export_configuration(request: Request) -> Document:
    request.require(principal_of(request).is_root, DENIED)
    request.state.backups[registers := request.chosen("Registers")] = Snapshot(request.state.copy())
    return {
        "format": 1,
        "registers": registers if request.state.buckets else OneOf((registers, None)),
        "left_out": Unordered([f"the bucket {name} is hidden by log.buckets" for name in request.state.hidden]),
        "taken_ms": request.chosen("Taken"),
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
    may_open = "different" not in results.values()
    for name, each in saved.buckets.items():
        is_withheld = not may_open and name in state.buckets and _is_closed(state.buckets[name])
        results[f"/b/{name}"] = "withheld" if is_withheld else _restore(request, state, each, saved.day)
    return Including(results)


def _restore(request: Request, state: State, saved: Bucket, saved_day: int) -> str:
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
    if _is_closed(found):
        is_older = any(own[0].modified.day < saved_day for own in found.objects.values())
        if not (is_older or saved.owner in ("", ROOT) or saved.name in request["same_owner"]):
            return "unconfirmed"
    else:
        is_own = found.owner in ("", saved.owner) or found.identity == saved.identity
        keeps_versions = saved.versioning == "Enabled" or found.versioning in ("", saved.versioning)
        keeps_lock = found.settings.get("object-lock") in (None, saved.settings.get("object-lock"))
        if not (request["replace"] and is_own and keeps_versions and keeps_lock):
            return "different"
    wanted.created = saved.created if _is_closed(found) and saved.owner else found.created
    state.buckets[saved.name] = replace(wanted, objects=found.objects, uploads=found.uploads, creation=found.identity)
    return "replaced"


def _configuration(bucket: Bucket) -> object:
    settings = {name: each for name, each in bucket.settings.items() if each and each != {"Payer": "BucketOwner"}}
    return bucket.owner, bucket.versioning, bucket.grants, settings, "policy" in settings and bucket.bindings


def _is_closed(bucket: Bucket) -> bool:
    return _configuration(bucket) == _configuration(_CLOSED) and bucket.identity == bucket.created


@rule("operator:Rebuild")
def rebuild(request: Request) -> None:
    """All disks are lost when nothing is said to wait for the archive. The log is not on them."""
    lost = request.state
    request.require(lost.archive_mode != "none" and lost.backups and not (lost.hidden or lost.outbox), "not prepared")
    kept = {name: getattr(lost, name) for name in _OUTSIDE_THE_DISKS}
    request.state = State(nodes=lost.founders, factor=min(len(lost.founders), 3), is_rebuilt=True, **kept)
    for name, bucket in (lost.outside | lost.buckets).items():
        if lost.is_logged(name):
            request.state.buckets[name] = bucket
        elif objects := {key: (_imported(request, bucket, key),) for key in bucket.objects if bucket.current(key)}:
            created = request.now(f"Creation of {name}")
            request.state.buckets[name] = replace(_CLOSED.copy(), name=name, created=created, objects={**objects})


def _imported(request: Request, bucket: Bucket, key: str) -> Version:
    """What the archive keeps of an object. Its time is by the archive's clock, which PassDays does not change."""
    version, path = bucket.objects[key][0], f"{bucket.name}/{key}"
    return Version(
        body=version.body,
        etag=version.etag if version.encryption else request.chosen(f"ETag of {path}"),
        modified=Moment(0, request.chosen(f"Time of {path}")),
        checksum=version.checksum if version.is_opaque and not version.parts else None,  # encrypted with the body
        headers={**version.headers, "Metadata": archived_metadata(version)},
        tags=version.tags,
        encryption=version.encryption,
        grants=version.grants if is_public(version) else None,
        is_imported=True,
    )


def archived_metadata(version: Version) -> dict[str, str]:
    """As much of its user metadata as an archive has space for (docs/operate/origins.md)."""
    pairs = sorted(version.headers.get("Metadata", {}).items())
    sizes = accumulate(len(name) + len(value) for name, value in pairs)
    return dict(pair for pair, size_bytes in zip(pairs, sizes, strict=True) if size_bytes <= 1700)


def is_public(version: Version) -> bool:
    """Does it belong to the bucket's owner, and have the ACL `public-read`?"""
    return not version.owner and version.grants == PRIVATE.union(CANNED["public-read"])
