"""The calls that read, store and drop the pages of bodies."""

from typing import Literal

import msgspec

from impl.origin.cache.calls.common import BaseCall, Body, Key

Urgency = Literal["client", "background", "guess"]
"""Who needs some bytes: a waiting client, a job or a client that will read them later, or perhaps nobody."""


class PagesRead(msgspec.Struct, frozen=True, array_like=True):
    """The response to `ReadPages`. `is_hit` is true if the call did not have to wait for the origin."""

    content: bytes
    is_hit: bool
    is_pending: bool = False
    """Whether there is no content because the pages have not arrived yet. The caller then repeats its call."""


class HasPages(BaseCall, frozen=True):
    """A call that asks whether a node has cached any page of any version of a key. The response is a bool."""

    key: Key


class ReadPages(BaseCall, frozen=True):
    """A call for the bytes [start, stop) of a body, which must be in one block. The response is `PagesRead`.

    No call lasts as long as a transfer. A client's call returns the first bytes that have arrived, and any other call
    returns all bytes or none. The fetch goes on for as long as calls ask for its pages.

    Attributes:
        is_prefetch: Whether the bytes are only cached, so that the response has no content.
        is_prompt: Whether the call returns almost at once if the origin keeps it waiting.
        is_continued: Whether the reader has already waited for this block, so that eviction counts no further use.
    """

    body: Body
    start: int
    stop: int
    urgency: Urgency = "client"
    is_prefetch: bool = False
    is_prompt: bool = False
    is_continued: bool = False


class PeekPages(BaseCall, frozen=True):
    """A call for the whole pages [start, stop) of one block that never asks the origin.

    The response is `PagesRead`, without content unless the node has all of the pages.
    """

    body: Body
    start: int
    stop: int


class DropPages(BaseCall, frozen=True):
    """A call that makes a node discard the pages [start, stop) of one block, because some of them are corrupt."""

    body: Body
    start: int
    stop: int


class PutPages(BaseCall, frozen=True):
    """A call that makes a node cache the whole pages in `content`, which begins at `start` and is in one block."""

    body: Body
    start: int
    content: bytes


class PutProvisional(BaseCall, frozen=True):
    """A call that makes a node cache up to a block of an unfinished upload, unless it has an item of this name."""

    name: Key
    content: bytes


class TakeProvisional(BaseCall, frozen=True):
    """A call that removes an item of `PutProvisional`. The response is `PagesRead`, with its content if it had any."""

    name: Key


class RenameProvisional(BaseCall, frozen=True):
    """A call that makes an item of `PutProvisional` the pages [start, stop) of a body. The response is its success."""

    name: Key
    body: Body
    start: int
    stop: int


class DropProvisional(BaseCall, frozen=True):
    """A call that removes all items of `PutProvisional` whose names have a prefix."""

    prefix: Key


ProvisionalCall = PutProvisional | TakeProvisional | RenameProvisional | DropProvisional
PagesCall = ReadPages | PeekPages | DropPages | PutPages | ProvisionalCall
