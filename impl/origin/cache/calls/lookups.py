"""The calls that take a lookup to the node which caches the key's first block."""

from impl.origin.cache.calls.common import BaseCall, Key, MaxAges, Wanted


class Lookup(BaseCall, frozen=True):
    """A call that makes the node with a key's first block describe the object after a miss. The response is `Found`.

    Attributes:
        ages: The ages up to which an entry of the index may be used.
        wanted: The bytes that the reader will want, so that a miss can fetch them too, or None.
        needs_checksum: Whether an entry that may lack the object's checksum counts as a miss.
        is_background: Whether the wanted bytes yield to the transfers of clients.
    """

    key: Key
    ages: MaxAges
    wanted: Wanted | None
    needs_checksum: bool
    is_background: bool = False


class Refresh(BaseCall, frozen=True):
    """A call that makes the node with a key's first block ask the origin about the key in the background.

    Reads of the key wait for that request. The call itself waits only if `is_awaited` is true. `wanted` is as in
    `Lookup`.
    """

    key: Key
    wanted: Wanted | None
    is_awaited: bool


class LookUpPath(BaseCall, frozen=True, tag="Import"):
    """A call that makes the node which caches a path's first block look the path up at its exclusive origin.

    The response is the seconds for which the path counts as missing, or 0; see `Lookup.with_first_pages`.
    """

    path: str
