"""Random parameters for usage, quotas, rate limits and the audit log."""

from tracegen.amberio.model.rules.events import destination_of
from tracegen.amberio.model.rules.limits import usage
from tracegen.amberio.model.steps import ACCOUNTS, Document
from tracegen.amberio.sequences.draws.draw import Draw, draws

draws("admin:ListBuckets", weight=0.7, feature="quotas")(lambda _: {})
draws("admin:GetBucketUsage", weight=2, feature="quotas")(lambda draw: {"bucket": draw.bucket().name, "fresh": True})
draws("admin:ListRateLimits", "operator:CheckRateLimits", weight=0.7, feature="rate_limits")(lambda _: {})
draws("admin:ListNodeRateLimits", feature="rate_limits")(lambda draw: {"node": draw.pick(*draw.state.nodes)})
draws("operator:CheckAuditLog", weight=1.5, feature="audit")(lambda _: {})


@draws("admin:PutBucketQuota", weight=6, feature="quotas")
def put_quota(draw: Draw) -> Document:
    """Draw the parameters of PutBucketQuota: limits near the bucket's usage, a recurring fixed limit, or none."""
    used = usage(bucket := draw.bucket())
    if bucket.name in map(destination_of, draw.state.buckets.values()):
        return {"bucket": bucket.name}  # which replicas would fit depends on their order
    size = {"bytes_max": used["size_bytes"] + draw.pick(0, 10, 1000, 70_000)}
    count = {"objects_max": used["versions"] + draw.pick(0, 1, 3)}
    return {"bucket": bucket.name, **draw.pick({}, size, count, size | count, {"objects_max": 3}, {"objects_max": 3})}


@draws("admin:PutRateLimit", weight=2, feature="rate_limits")
def put_rate_limit(draw: Draw) -> Document:
    return {
        "subject": draw.existing(ACCOUNTS, "absent"),
        "requests_per_s": draw.sometimes(20, 20, 30, 0, share=0.6),
        "bytes_per_s": draw.sometimes(100_000),
    }


@draws("admin:ListAuditEvents", feature="audit")
def list_events(draw: Draw) -> Document:
    return {
        "kind": draw.pick(None, "change", "denial", "object"),
        "search": draw.sometimes("alice", "photos"),
        "limit": draw.sometimes(1, 5),
    }


@draws("admin:ListNodeAuditEvents", feature="audit")
def list_node_events(draw: Draw) -> Document:
    return {**list_events(draw), "node": draw.pick(*draw.state.nodes)}
