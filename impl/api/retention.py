"""Gives a new version its bucket's default retention. Shared by all APIs."""

from impl.access.bucket import Bucket
from impl.api.node_face import ObjectNode
from impl.errors import NoQuorum
from impl.model import Attributes
from impl.protocol.retention import Lock, lock_of, with_lock


def with_default(node: ObjectNode, bucket: Bucket | None, attributes: Attributes) -> Attributes:
    """The attributes with the default retention from now on, unless they have a retention. Raises NoQuorum."""
    configured = bucket.documents.object_lock if bucket else None
    if configured is None or configured.rule is None or (asked := lock_of(attributes)).mode is not None:
        return attributes
    time, default = node.quorum_time(), configured.rule.default_retention
    if not time.earliest_ms:
        raise NoQuorum("too few nodes have reported their time to start a retention; try again")
    return with_lock(attributes, Lock(default.mode, default.until_ms(time.latest_ms), asked.hold))
