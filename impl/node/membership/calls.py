"""What nodes ask each other about moves and copies. `inventory.py` answers."""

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
    """Answered with `MoveProgress`."""


class GetUsage(_MoveCall, frozen=True):
    """Answered with about how many bytes the node holds."""


class GetLoad(_MoveCall, frozen=True):
    """Answered with the share of the time in which the node had requests of clients."""


class GetFloors(_MoveCall, frozen=True):
    """Answered with `Floors`, once the node is in the caller's epoch permanently (spec: Fence)."""

    slots: frozenset[int]


class ListPaths(_MoveCall, frozen=True):
    """Answered with `PathPage`: all that have a row, if only for a promise."""

    slots: frozenset[int]
    after: str | None


class ReadRows(_MoveCall, frozen=True):
    """Answered with `States`, as reported to `read`, with the head if a path has True. Some may be missing."""

    read: str
    rows: list[tuple[str, bool]]


class ListParts(_MoveCall, frozen=True):
    """Answered with the slot and digest of each part."""

    slots: frozenset[int]


class CheckRows(_MoveCall, frozen=True):
    """Answered with `RowCopies`: the next page, or `only` these paths."""

    after: str = ""
    only: tuple[str, ...] = ()


class CheckPart(_MoveCall, frozen=True):
    """Answered with whether the part is there, and has its digest."""

    slot: int
    digest: str


class CountCopies(_MoveCall, frozen=True):
    """Answered with the `DiskCopies` of a slot's rows together with these of its parts. From cluster version 2."""

    slot: int
    digests: tuple[str, ...]


class DiskCopies(msgspec.Struct, frozen=True):
    """On how many of a node's disks something is intact, and on how many it should be."""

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


class PathPage(NamedTuple):
    """Paths in order, up to `until` if there are more."""

    paths: list[str]
    until: str | None


class MoveProgress(msgspec.Struct):
    """A node's progress.

    `swept` is the last epoch in which it had nothing of others' slots, and `received` the last move that it has copied.
    The counts are of its latest move. `trouble` is why it is stalled, `waits_for` the same for its driver.
    """

    swept: int = 0
    received: int = 0
    paths: int = 0
    size_bytes: int = 0
    trouble: str = ""
    waits_for: str = ""

    @property
    def notes(self) -> list[str]:
        """What blocks the node, for an operator."""
        return [text for text in (self.trouble, self.waits_for) if text]


class RowCopy(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A row whose checksums are right. `parts` are those that it needs in its slot.

    It needs the `evictable` ones only if the origin lacks the body. `archived` is its generation if the origin
    should hold that, else 0. `uploaded` are the slot and the parts of an unfinished upload's part.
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
    """Copies by path, and the paths whose rows are corrupt; up to `until` if there are more."""

    copies: dict[str, RowCopy]
    until: str | None = None
    corrupt: tuple[str, ...] = ()


class MoveCalls:
    """Both ends of these calls. `respond` handles those to this node."""

    def __init__(self, node_id: str, peers: Peers, respond: Callable[[MoveCall], Awaitable[object]]) -> None:
        self._node_id = node_id
        self._peers = peers
        self._respond = respond

    async def ask(self, node: str, call: MoveCall, result: type[Result]) -> Result:
        """Ask any node, or this one. Raises AmberioError."""
        payload = wire.encode(call)
        response = await (self.serve(payload) if node == self._node_id else self._peers.call(node, payload, RESPONSE_S))
        try:
            return msgspec.msgpack.decode(response, type=result)
        except msgspec.DecodeError as error:
            raise PeerError(f"{node} sent an invalid response: {error}; check its version") from None

    async def ask_all(self, nodes: Iterable[str], call: MoveCall, result: type[Result]) -> dict[str, Result]:
        """The responses of those nodes that give one."""
        return (await outcomes({node: self.ask(node, call, result) for node in nodes}))[0]

    async def serve(self, payload: bytes) -> bytes:
        """Answer a call. Raises AmberioError."""
        return wire.encode(await self._respond(msgspec.msgpack.decode(payload, type=MoveCall)))


async def outcomes(work: Mapping[str, Awaitable[Result]]) -> tuple[dict[str, Result], list[str]]:
    """Await all concurrently, to completion. Returns the results by name, and a line for each AmberioError."""
    results, failures = {}, []
    for name, outcome in zip(work, await asyncio.gather(*work.values(), return_exceptions=True), strict=True):
        if isinstance(outcome, AmberioError):
            failures.append(f"{name}: {outcome}")
        elif isinstance(outcome, BaseException):
            raise outcome
        else:
            results[name] = outcome
    return results, failures
