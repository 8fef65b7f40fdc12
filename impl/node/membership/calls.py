"""The requests that nodes exchange to move slots and to verify copies. `inventory.py` responds to them."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Final, NamedTuple, TypeVar

import msgspec

from impl.base.errors import AmberioError, PeerError
from impl.base.model import Ballot, PartRef, Register
from impl.cluster import wire
from impl.cluster.peers import Peers
from impl.protocol.messages import State

RESPONSE_S: Final = 10.0
Result = TypeVar("Result")


class _MoveCall(msgspec.Struct, frozen=True, tag=True):
    pass


class GetProgress(_MoveCall, frozen=True):
    """A request for a node's progress in a membership change. The response is a `MoveProgress`."""


class GetUsage(_MoveCall, frozen=True):
    """A request for the approximate number of bytes in a node's parts and databases."""


class GetLoad(_MoveCall, frozen=True):
    """A request for the recent fraction of time, from 0 to 1, in which a node was serving clients."""


class GetFloors(_MoveCall, frozen=True):
    """A request for the floors of some slots: the lower bounds that replace their collected tombstones.

    The response is a list of (slot, floor) pairs. The node responds only once it has durably entered the caller's
    membership epoch (spec: Fence). If `wants_event` is true, the response is a `TracedFloors`, except from a node whose
    release does not know that field.
    """

    slots: frozenset[int]
    wants_event: bool = False


class ListPaths(_MoveCall, frozen=True):
    """A request for the next `PathPage` of a node's paths in some slots, including those with only a promise."""

    slots: frozenset[int]
    after: str | None


class ReadRows(_MoveCall, frozen=True):
    """A request for a replica's states of several registers.

    `rows` has each path with a flag that says whether to include its head, and `read` is the id of the read in traces.
    The response maps paths to states. It omits paths that cannot be read, or whose heads no longer fit.
    """

    read: str
    rows: list[tuple[str, bool]]


class ListParts(_MoveCall, frozen=True):
    """A request for a node's parts in some slots. The response is a list of (slot, digest) pairs."""

    slots: frozenset[int]


class CheckRows(_MoveCall, frozen=True):
    """A request that a node verify the checksums of register rows, and describe the rows in a `RowCopies`.

    The node checks the paths in `only` or, if that is empty, the next page of paths after `after`.
    """

    after: str = ""
    only: tuple[str, ...] = ()


class CheckPart(_MoveCall, frozen=True):
    """A request that a node read a part. The response is True if the part exists and matches its digest."""

    slot: int
    digest: str


class CountCopies(_MoveCall, frozen=True):
    """A request to count on how many of its disks a node has a slot's database and the given parts.

    The response is a `DiskCopies` with the lowest of these counts.
    """

    slot: int
    digests: tuple[str, ...]


class DiskCopies(msgspec.Struct, frozen=True):
    """The number of a node's disks that have an intact copy of some data, and the number that should have one."""

    intact: int
    wanted: int


MoveCall = (
    GetProgress
    | GetUsage
    | GetLoad
    | GetFloors
    | ListPaths
    | ReadRows
    | ListParts
    | CheckRows
    | CheckPart
    | CountCopies
)
Floors = list[tuple[int, Register]]
States = dict[str, State]


class TracedFloors(msgspec.Struct, frozen=True):
    """A response to `GetFloors` with the id of its FenceMove event, which is "" without tracing."""

    floors: Floors
    event: str = ""


class PathPage(NamedTuple):
    """A page of sorted paths. `until` is the path after which to continue, or None on the last page."""

    paths: list[str]
    until: str | None


class MoveProgress(msgspec.Struct):
    """A node's progress in a membership change.

    `swept` is the last epoch in which the node had dropped all rows of slots that it does not hold. `received` is the
    last move for which it has copied all its new slots. `paths` and `size_bytes` count what it has copied in its latest
    move. `trouble` is the error that stalls this work, and `waits_for` is what the node waits for if it drives the
    change. Both are empty if there is nothing to report.
    """

    swept: int = 0
    received: int = 0
    paths: int = 0
    size_bytes: int = 0
    trouble: str = ""
    waits_for: str = ""

    @property
    def notes(self) -> list[str]:
        """The messages that tell an operator what blocks the node. The list is empty if nothing does."""
        return [text for text in (self.trouble, self.waits_for) if text]


class RowCopy(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A description of one replica's intact register row, from which the durability ledger verifies the body.

    Attributes:
        parts: The parts that must exist in the row's slot.
        evictable: The parts that must exist only if the origin lacks the body.
        archived: The head's generation if the origin should hold that generation, and otherwise 0.
        uploaded: The slot and the parts of the body, if the row records a part of an unfinished multipart upload.
    """

    accepted: Ballot
    is_tombstone: bool
    inline_bytes: int
    parts: tuple[PartRef, ...]
    evictable: tuple[PartRef, ...] = ()
    archived: int = 0
    is_imported: bool = False
    uploaded: tuple[int, tuple[PartRef, ...]] | None = None


class RowCopies(msgspec.Struct, frozen=True):
    """The response to `CheckRows`: a node's intact rows by path, and the paths whose rows are corrupt.

    `until` is the path after which to continue, or None if there are no more rows.
    """

    copies: dict[str, RowCopy]
    until: str | None = None
    corrupt: tuple[str, ...] = ()


class MoveCalls:
    """The client and the server of the requests with which nodes move slots and verify copies.

    `respond` executes the requests that are addressed to this node.
    """

    def __init__(self, node_id: str, peers: Peers, respond: Callable[[MoveCall], Awaitable[object]]) -> None:
        self._node_id = node_id
        self._peers = peers
        self._respond = respond

    async def ask(self, node: str, call: MoveCall, result: type[Result]) -> Result:
        """Send a request to a node, which may be this one, and return the response decoded as the type `result`.

        Raises AmberioError if the node fails or does not respond.
        """
        payload = wire.encode(call)
        response = await (self.serve(payload) if node == self._node_id else self._peers.call(node, payload, RESPONSE_S))
        try:
            return msgspec.msgpack.decode(response, type=result)
        except msgspec.DecodeError as error:
            raise PeerError(f"{node} sent an invalid response: {error}; check its version") from None

    async def ask_all(self, nodes: Iterable[str], call: MoveCall, result: type[Result]) -> dict[str, Result]:
        """Send a request to several nodes concurrently, and return the responses by node, omitting failures."""
        return (await outcomes({node: self.ask(node, call, result) for node in nodes}))[0]

    async def serve(self, payload: bytes) -> bytes:
        """Execute an encoded `MoveCall`, and return the encoded response, or raise AmberioError."""
        return wire.encode(await self._respond(msgspec.msgpack.decode(payload, type=MoveCall)))


async def outcomes(work: Mapping[str, Awaitable[Result]]) -> tuple[dict[str, Result], list[str]]:
    """Await all values of `work` concurrently, and return the results and the failures when all have ended.

    Returns:
        The successful results under their keys in `work`, and a message "key: error" for each AmberioError. Any other
        exception is raised.
    """
    results, failures = {}, []
    for name, outcome in zip(work, await asyncio.gather(*work.values(), return_exceptions=True), strict=True):
        if isinstance(outcome, AmberioError):
            failures.append(f"{name}: {outcome}")
        elif isinstance(outcome, BaseException):
            raise outcome
        else:
            results[name] = outcome
    return results, failures
