"""The calls between a pin's maintainer and the nodes that hold its blocks."""

import msgspec

from impl.origin.cache.calls.common import BaseCall, Body, Key
from impl.origin.cache.disk.file import Extent
from impl.protocol.cache import Entry
from impl.protocol.key_ranges import KeyRange


class PinReport(msgspec.Struct, frozen=True):
    """A node's response to `PollPin`.

    Attributes:
        poll: The unique id of this poll.
        process: With `position`, the point in the node's log of changes from which the next poll continues.
        changed: The origin's pinned keys that have changed since the last poll, or None if any may have.
        free_bytes: The size of further blocks that the pin may hold.
        available_bytes: The space that a new pin of this prefix could reserve.
        limit_bytes: The size of the node's cache.
        is_full: Whether the pin has no space even for further entries of the index.
    """

    poll: str
    process: str
    position: int
    changed: list[KeyRange] | None
    free_bytes: int
    available_bytes: int
    limit_bytes: int
    is_full: bool


class Holdings(msgspec.Struct, frozen=True):
    """A node's response to `Inspect`, which is complete for the keys before `stop`.

    `age_s` is the age of the oldest entry. `unheld` has the pinned keys whose entries may be evicted for lack of space.
    For a pin, `extents` includes the bytes that running fetches have received.
    """

    stop: str
    entries: list[Entry] = []
    extents: list[Extent] = []
    age_s: float = 0.0
    unheld: list[str] = []


class Readiness(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a pin as its maintainer reports it. `PinStatus` in impl/api/admin/origins.py explains the fields."""

    is_ready: bool = False
    is_fetching: bool = False
    objects: int = 0
    size_bytes: int = 0
    missing_objects: int = 0
    missing_bytes: int = 0
    unfetched_bytes: int = 0
    reasons: list[str] = []
    compared_ms: int | None = None


class PollPin(BaseCall, frozen=True):
    """A call that asks a node which keys of a pin have changed, and about its space. The response is `PinReport`.

    `maintainer` is the caller's id in traces. The other fields are those of the node's last report.
    """

    pin: Key
    maintainer: str = ""
    process: str = ""
    position: int = 0


class Inspect(BaseCall, frozen=True):
    """A call that asks a node which entries and cached bytes it has in a range of keys. The response is `Holdings`.

    The response covers at most `limit` keys, and omits the entries from other terms of the index than `term`. The range
    is below `prefix`. `maintainer` is the caller's id in traces, or None if the call is not for a pin.
    """

    prefix: Key
    keys: KeyRange
    term: int
    limit: int
    maintainer: str | None


class HoldBlock(BaseCall, frozen=True):
    """A call that makes a node hold one whole block for its pin. The response is the reason for a refusal, or ""."""

    body: Body
    start: int
    content: bytes


class ReleaseBlocks(BaseCall, frozen=True):
    """A call that allows a node to evict some held blocks.

    The node refuses unless `poll` is the pin's latest poll, because a later round may rely on these blocks.
    """

    pin: Key
    poll: str
    blocks: list[Extent]


class FindParts(BaseCall, frozen=True):
    """A call that asks a replica of a path which of some parts it stores. The response lists their digests."""

    path: str
    digests: list[str]


class ReportPin(BaseCall, frozen=True):
    """A call that asks the maintainer of a pin for its `Readiness`."""

    pin: Key


HolderCall = PollPin | Inspect | HoldBlock | ReleaseBlocks | FindParts
PinCall = HolderCall | ReportPin
