"""The requests that a bucket must serve, and those that it must refuse, while its own origin is unreachable.

This module follows the tables "Outages" in docs/operate/cache.md, and "When the origin is unreachable" in origins.md.
The model does not track what is cached. So `operator:CheckOutage` first brings a key into the cache, and then sends
requests with the parameter `Outage`, whose first attempt finds the origin unreachable. The ordinary rules check the
final responses.

`operator:CheckPin` checks the rule of docs/operate/pins.md instead. Once a pin is ready, the origin stays unreachable
while all objects below the pin are read.
"""

from collections.abc import Iterator
from functools import partial
from itertools import count
from typing import Any, Literal

from tracegen.amberio.model.request import is_read, read
from tracegen.amberio.model.rules.origins import SHORT_TTL_S, SMALL_CACHES, is_offered
from tracegen.amberio.model.rules.shared import read_object, with_origins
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


def steps_of_pin(state: State, step: Step) -> Iterator[Step]:
    """Expand `operator:CheckPin` into steps. Besides `Bucket`, the step has these parameters:

    - `prefix` and `copies`: the pin.
    - `writes`: the size of each object that a client then puts below the pin, by the rest of its key.
    - `cuts_power` and `stops`: what else happens in the outage; see the action `CutUplink`.
    """
    given, numbers = step.parameters, count(-100 * step.number, -1)
    bucket, prefix = with_origins(state).buckets[given["Bucket"]], given.get("prefix", "")
    api, by_operator = "shared" if bucket.origin else "s3", partial(Step, step.number, ROOT, bucket=bucket.name)
    pin = {"prefix": prefix, "copies": given.get("copies")}
    if bucket.origin:
        yield by_operator("admin:ChangeOrigin", serves_stale=True)
        yield by_operator("admin:InvalidateCache")  # The model does not say which outdated state an outage would show.
        yield by_operator("admin:PinCache", **pin)
    else:
        yield by_operator("operator:ManageExclusive", command="PinCache", **pin)
    written = {prefix + rest: size_bytes for rest, size_bytes in given.get("writes", {}).items()}
    for key, size_bytes in written.items():
        number = next(numbers)
        yield Step(number, ROOT, f"{api}:PutObject", Bucket=bucket.name, Key=key, Body=Content(-number, size_bytes))
    objects = {key: bucket.current(key) for key in bucket.objects if key.startswith(prefix) and is_offered(key)}
    is_sealed = bucket.origin and any(each and "SSECustomerKeyMD5" in each.encryption for each in objects.values())
    disturbance: dict[str, Any] = {name: given.get(name) for name in ("cuts_power", "stops")}
    must_be_ready = not (is_sealed or state.features & SMALL_CACHES)
    yield by_operator("operator:CutUplink", prefix=prefix, must_be_ready=must_be_ready, **disturbance)
    for key in sorted({*objects, *written, f"{prefix}missing"}):
        sent = (
            read(f"{api}:GetObject", Bucket=bucket.name, Key=key) if key in written else read_object(api, bucket, key)
        )
        yield sent
        yield read(f"{api}:HeadObject", **sent.parameters, ChecksumMode="ENABLED")
    for delimiter in (None, "/"):
        yield read(f"{api}:ListObjectsV2", Bucket=bucket.name, Prefix=prefix, Delimiter=delimiter, EncodingType="url")
    yield by_operator("operator:RepairUplink")


def _of_shared(origin: Attachment, given: Document, sent: Step) -> Availability:
    is_cacheable = sent.name in ("GetObject", "HeadObject", "ListObjectsV2") and "Extra" not in sent.parameters
    has_expired = origin.settings["ttl_s"] <= (SHORT_TTL_S if given.get("awaits_ttl") else 0)
    if is_cacheable and _is_cached(given, sent) and (origin.settings["serves_stale"] or not has_expired):
        return "served"
    return "either" if is_cacheable and origin.pins else "refused"  # A pin fetches and renews entries by itself.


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
