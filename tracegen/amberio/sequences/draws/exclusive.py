"""Random operator actions on exclusive origins, and changes by other writers there.

Clients' requests to such a bucket are drawn as for any other bucket.
"""

from dataclasses import replace
from typing import Any, Final

from tracegen.amberio.model.rules.origins import SHORT_TTL_S
from tracegen.amberio.model.state import PART_BYTES_MIN, Bucket
from tracegen.amberio.model.steps import ROOT, Content, Document, Step
from tracegen.amberio.sequences.draws import objects
from tracegen.amberio.sequences.draws.draw import BUCKETS, DRAWS, LISTED_KEYS, Draw, Prerequisite, draws, without_none

MODES: Final = (*5 * ("write_through", "write_back"), "none")
_IN_CONFLICTS: Final = (*3 * ("GetObject", "PutObject"), *2 * ("DeleteObject",), "HeadObject", "PutObjectTagging")
_UNIQUE_BYTES_MIN: Final = 5
"""The minimum size of another writer's body, which keeps it unique. Identical bytes would go unnoticed."""


@draws("operator:AttachExclusive", weight=6, feature="exclusive_origins")
def attach(draw: Draw) -> Document:
    names = [name for name in BUCKETS if name in draw.state.buckets]
    if not names:
        raise Prerequisite("s3:CreateBucket")
    bucket = draw.state.buckets[draw.pick(*names)]
    keys = {draw.key(bucket, 0) for _ in range(draw.pick(0, 3, 6))} - bucket.objects.keys()
    if draw.uses("long_lists", 0.7):
        keys |= {key for key in LISTED_KEYS if key not in bucket.objects and draw.maybe()}
    existing = [{"Key": key, **_sent(draw, draw.content()), **_properties(draw, bucket)} for key in sorted(keys)]
    return {"bucket": bucket.name, "url": _new_url(draw), **_settings(draw), "existing": existing}


@draws("operator:ChangeExclusive", weight=2, feature="exclusive_origins")
def change(draw: Draw) -> Document:
    return {"bucket": _bucket(draw).name, "url": draw.sometimes(_new_url(draw), share=0.7), **_settings(draw)}


@draws("operator:FlushExclusive", weight=5, feature="exclusive_origins")
def flush(draw: Draw) -> Document:
    return {"bucket": _bucket(draw).name, "finalizes": draw.maybe(0.8), "then": _steering(draw)}


@draws("operator:ManageExclusive", weight=8, feature="exclusive_origins")
def manage(draw: Draw) -> Document:
    bucket = _bucket(draw)
    if draw.maybe(0.25):
        command = draw.pick("ShipToOrigin", "RestoreFromOrigin")
        return {"bucket": bucket.name, "command": command, "key": draw.key(bucket)}
    command = draw.pick(*4 * ["EvictCache"], "InvalidateCache", "WarmCache", "PinCache")
    is_pinned = draw.maybe() if command == "PinCache" else None
    return {"bucket": bucket.name, "command": command, "prefix": draw.sometimes("a", "a/", "b"), "is_pinned": is_pinned}


draws("operator:AwaitEviction", weight=2, feature="evicted_bodies")(lambda draw: {})


@draws("operator:DetachExclusive", weight=1.5, feature="exclusive_origins")
def detach(draw: Draw) -> Document:
    return {"bucket": _bucket(draw).name, "objects": draw.pick("fetch", "leave")}


@draws("operator:WriteAtOrigin", weight=5, feature="foreign_writers")
def write_at_origin(draw: Draw) -> Document:
    named: dict[str, Any] = {"Bucket": (bucket := _bucket(draw)).name, "Key": draw.key(bucket)}
    of_key = Draw(draw.rng, replace(draw.state, buckets={bucket.name: bucket}), Step(0, ROOT, "s3:GetObject", **named))
    return named | {
        "then": _steering(draw),
        "theirs": _theirs(draw, bucket, named["Key"]) if draw.maybe(0.7) else None,
        "ours": [_request(of_key, name) for name in draw.rng.choices(_IN_CONFLICTS, k=draw.pick(0, 1, 2, 3))],
        "keeps_ours": draw.maybe(),
        "blind": draw.sometimes({"Body": draw.content()}, share=0.5),
    }


def _settings(draw: Draw) -> dict[str, Any]:
    """Draw the settings of an exclusive origin. The prefixes of rules are often nested, and come in any order."""
    prefixes = draw.rng.sample(("a", "a/", "a/b", "b"), draw.pick(0, 2, 3, 3))
    return {
        "mode": draw.pick(*MODES),
        "rules": draw.sometimes([{"prefix": each, "mode": draw.pick(*MODES)} for each in prefixes], share=0.6),
        "ttl_s": draw.sometimes(0, SHORT_TTL_S),
        "sse": draw.sometimes("none", "AES256", "aws:kms"),
    }


def _theirs(draw: Draw, bucket: Bucket, key: str) -> Document:
    """Draw the parameters of another writer's PutObject at the origin.

    If they include `label_of`, the object gets the cluster's own metadata from that key, as happens when some tools
    copy or edit an object.
    """
    like = draw.pick(key, draw.key(bucket))
    size_bytes = max(len(version.body) if (version := bucket.current(like)) else 0, _UNIQUE_BYTES_MIN)
    label_of = draw.sometimes(like, share=0.5)
    body = Content(draw.rng.getrandbits(32), size_bytes + (label_of == key))  # an edit is noticed by its size
    return without_none(
        **_sent(draw, body), label_of=label_of, with_digests=label_of and draw.maybe(), **_properties(draw, bucket)
    )


def _sent(draw: Draw, body: Content) -> dict[str, Any]:
    """Draw how another writer sends a body: in one request, or in parts that begin at the offsets `part_starts`."""
    if not draw.uses("uploads", 0.5):
        return {"Body": body}
    starts = range(PART_BYTES_MIN, body.size_bytes + 1, PART_BYTES_MIN)
    later = draw.rng.sample(starts, min(len(starts), draw.rng.randrange(objects.PARTS_MAX)))
    return {"Body": body, "part_starts": [0, *sorted(later)]}


def _request(draw: Draw, name: str) -> tuple[str, Document]:
    drawn = without_none(**DRAWS[f"s3:{name}"].parameters(draw))
    left_out = ("Bucket", "Key", "VersionId", "IfModifiedSince", "IfUnmodifiedSince")
    return name, {field: value for field, value in drawn.items() if field not in left_out}


def _properties(draw: Draw, bucket: Bucket) -> dict[str, Any]:
    """Draw the headers, tags and metadata of an object at an origin: the properties that the cluster imports."""
    drawn = objects.properties(draw, bucket)
    metadata = drawn.get("Metadata") and draw.pick(*objects.METADATA[:2])
    return without_none(**{name: drawn.get(name) for name in (*objects.HEADERS, "Tagging")}, Metadata=metadata)


def _bucket(draw: Draw) -> Bucket:
    attached = [each for each in draw.state.buckets.values() if each.exclusive]
    draw.needs(attached, "operator:AttachExclusive")
    return draw.pick(*attached) if attached else draw.bucket()


def _steering(draw: Draw) -> str | None:
    return draw.pick(None, "EvictCache", "EvictCache", "WarmCache")


def _new_url(draw: Draw) -> str:
    return f"s3://sites/{draw.rng.getrandbits(32):x}/"
