"""The requests that a bucket must serve, and those that it must refuse, while its own origin is unreachable.

This module follows the tables "Outages" in docs/operate/cache.md, and "When the origin is unreachable" in origins.md.
The model does not track what is cached. So `operator:CheckOutage` first brings a key into the cache, and then sends
requests with the parameter `Outage`, whose first attempt finds the origin unreachable. The ordinary rules check the
final responses.
"""

from collections.abc import Iterator
from functools import partial
from itertools import count
from typing import Any, Literal

from tracegen.amberio.model.request import is_read
from tracegen.amberio.model.rules.origins import SHORT_TTL_S
from tracegen.amberio.model.state import Attachment, Bucket, State
from tracegen.amberio.model.steps import ROOT, Content, Document, Step

Availability = Literal["served", "refused", "either"]
"""The promised outcome of an attempt during an outage. `refused` is a 503, and `served` is any definite response."""


def steps_of_outage(state: State, step: Step) -> Iterator[Step]:
    """Expand `operator:CheckOutage` into steps, which are numbered like those of `steps_of_filling`.

    Besides `Bucket` and `Key`, the step has these parameters:

    - `filled_by`: the operation that brings the key into the cache: WarmCache, GetObject or PutObject.
    - `awaits_ttl`: whether `SHORT_TTL_S` then passes.
    - `requests`: the requests during the outage, as pairs of an operation's name and its parameters.
    """
    given, numbers = step.parameters, count(-100 * step.number, -1)
    bucket, filled_by = state.buckets[given["Bucket"]], given.get("filled_by", "WarmCache")
    api, by_operator = "shared" if bucket.origin else "s3", partial(Step, step.number, ROOT, bucket=bucket.name)

    def request(name: str, **parameters: Any) -> Step:
        key = None if name.startswith("List") else given["Key"]
        body = Content(step.number, given.get("size_bytes", 0)) if name == "PutObject" else None
        return Step(next(numbers), ROOT, f"{api}:{name}", Bucket=bucket.name, Key=key, Body=body, **parameters)

    if bucket.exclusive:
        yield by_operator("operator:FlushExclusive", then="WarmCache" if filled_by == "WarmCache" else None)
    for name, parameters in given.get("requests", ()):
        if bucket.origin:  # The age of an earlier entry is unknown.
            yield by_operator("admin:InvalidateCache")
        if filled_by != "WarmCache":
            yield request(filled_by)
        elif bucket.origin:
            yield by_operator("admin:WarmCache")
        if bucket.origin and given.get("awaits_ttl"):
            yield Step(step.number, ROOT, "operator:AwaitTtl")
        sent = request(name, **parameters)
        promise = _of_shared(bucket.origin, given, sent) if bucket.origin else _of_exclusive(bucket, given, sent)
        yield sent.but(Outage="either" if promise == "served" and _may_lack_entries(state) else promise)
    if bucket.origin:  # Until a node has reached the origin again, any short delay makes it serve stale entries.
        yield by_operator("admin:GetCacheStatus", probe=True)


def _of_shared(origin: Attachment, given: Document, sent: Step) -> Availability:
    is_cacheable = sent.name in ("GetObject", "HeadObject", "ListObjectsV2") and "Extra" not in sent.parameters
    has_expired = origin.settings["ttl_s"] <= (SHORT_TTL_S if given.get("awaits_ttl") else 0)
    if not is_cacheable or (has_expired and not origin.settings["serves_stale"]):
        return "refused"
    return "served" if _is_cached(given, sent) else "refused"


def _of_exclusive(bucket: Bucket, given: Document, sent: Step) -> Availability:
    assert bucket.exclusive is not None
    if sent.name == "ListObjectVersions":
        return "refused"
    if is_read(sent.name):
        return "served" if _is_cached(given, sent) else "either"
    if bucket.exclusive.mode_of(given["Key"]) == "write_through":
        return "refused" if sent.name == "PutObject" else "either"  # A delete may have nothing to ship.
    return "either" if bucket.versioning else "served"  # The former version may need its body from the origin.


def _is_cached(given: Document, sent: Step) -> bool:
    return "Key" in sent.parameters or given.get("filled_by", "WarmCache") == "WarmCache"


def _may_lack_entries(state: State) -> bool:
    """Return whether the cache may not keep what was just read, because it is small or a node has just had a fault."""
    return bool(state.features & {"small_cache", "eviction", "evicted_bodies", "faults", "full_disks"})
