"""The calls to a replica of the index."""

import msgspec

from impl.origin.cache.calls.common import BaseCall, Key
from impl.protocol.cache import NO_INSTALLER, Freshness, Note, Observation, PageQuery
from impl.protocol.key_ranges import KeyRange


class Published(msgspec.Struct, frozen=True, array_like=True):
    """A replica's response to `Publish`.

    Attributes:
        is_stored: False if the replica's disk has failed, so that a restart may bring back outdated entries.
        lacking: The first keys whose observed state was not installed, because another response may be newer, and
            the folders in which only absences were known, and which now have unknown objects.
        is_overtaken: True if any part of the observation was not installed, because another response may be newer.
    """

    is_stored: bool
    lacking: list[KeyRange]
    is_overtaken: bool = False


class ReadEntry(BaseCall, frozen=True):
    """A call for the state of a key in a replica of the index. The response is `Found`, or None if it is unknown."""

    key: Key
    term: int
    freshness: Freshness
    with_body: bool
    request: str


class ReadPage(BaseCall, frozen=True):
    """A call for what a replica of the index knows of a page of a list. The response is `Scan`."""

    origin_id: str
    query: PageQuery
    term: int
    freshness: Freshness
    request: str


class TakeNote(BaseCall, frozen=True):
    """A call for a `Note` of a replica of the index, before the origin is asked.

    If `is_write` is true, the request will change the single keys in `keys`. Otherwise only the trace needs `keys`.
    """

    origin_id: str
    keys: list[KeyRange]
    term: int
    request: str
    is_write: bool = False


class AbandonWrite(BaseCall, frozen=True):
    """A call that tells a replica of the index that a write of some keys has ended without a response to publish."""

    origin_id: str
    keys: list[str]


class Publish(BaseCall, frozen=True):
    """A call that gives a replica of the index a response of the origin, or a write-back. The response is `Published`.

    `note` is the note that this replica took before the origin was asked, or None if it did not answer in time.
    `is_background` is true if no client sees the response. `installer` is stored in the entries that are installed.
    """

    origin_id: str
    note: Note | None
    observation: Observation
    request: str
    is_background: bool = False
    installer: int = NO_INSTALLER


class Suspect(BaseCall, frozen=True):
    """A call that makes a replica of the index mark some keys for revalidation."""

    origin_id: str
    keys: list[str]


ReplicaCall = ReadPage | TakeNote | AbandonWrite | Publish | Suspect
