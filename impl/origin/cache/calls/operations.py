"""The calls behind an operator's commands, and the call for a turn on a slow link."""

import msgspec

from impl.origin.cache.calls.common import BaseCall, Key
from impl.origin.cache.disk.file import Usage
from impl.origin.remote.client.link import Traffic
from impl.origin.remote.progress import Flow


class OriginLag(msgspec.Struct, frozen=True):
    """The changes on one node that an exclusive origin does not have yet.

    `pending` is their number, `pending_bytes` is their size, and `oldest_s` is the age of the oldest. They exclude
    conflicts and objects that the origin refuses. `quarantined` maps the first few such paths to the reasons.
    """

    pending: int
    pending_bytes: int
    oldest_s: float
    quarantined: dict[str, str]
    fenced: str | None = None
    """The reason why the origin's fence forbids this site to write, or None."""
    dirty_bytes: dict[str, int] = {}
    """The bytes that cannot be evicted yet, by the reason: `unshipped`, `quarantined` or `unfinalized`."""
    throttled: str | None = None
    """The reason why writes are refused, or None.

    The origin's share of the cache is full, or its fence is unreadable.
    """
    is_fence_unchecked: bool = False
    """Whether the node has been unable to read the origin's fence since its start."""
    held_back: dict[str, int] = {}
    """The number of the node's changes that wait for a quarantined object, by the path of that object."""


class NodeReport(msgspec.Struct, frozen=True):
    """A node's report on its cache for one bucket.

    `traffic`, `usage` and `lag` concern that bucket. `used_bytes`, `limit_bytes` and `disk_trouble` concern the node's
    whole cache, which all buckets share.
    """

    traffic: Traffic
    usage: Usage
    used_bytes: int
    limit_bytes: int
    disk_trouble: str | None
    lag: OriginLag | None = None
    queue_trouble: str | None = None
    """The reason why the node's last poll of the bucket's event queue failed, or None."""
    flow: Flow = Flow()


class Drop(BaseCall, frozen=True):
    """A call that makes a node discard its cache entries below a prefix. The response is the bytes freed.

    If `with_pages` is true, the node instead discards all unpinned entries and bodies there. See `CacheStore.drop`.
    """

    prefix: Key
    with_pages: bool


class Report(BaseCall, frozen=True):
    """A call for a node's `NodeReport` on one bucket.

    The node first tests the origin if `probes` is true, or if its last request there has failed.
    """

    bucket: str
    origin_id: str
    probes: bool


class AwaitTurn(BaseCall, frozen=True):
    """A call that queues a node for one direction of the link to a bucket's origin, or keeps its place in that queue.

    The response is whether it is the node's turn. If `is_over` is true, the node leaves the queue instead.
    """

    bucket: str
    is_upload: bool
    node: str
    is_over: bool = False
