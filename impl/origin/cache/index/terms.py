"""Finds the nodes that are the replicas of the index. Spec: Route and Reassign of Cache.tla.

One control register names them. It is read from memory under a lease, and is linearizable all the same. The index has
the same replicas as this register, so it tolerates the same failures as the rest of the cluster. A new term empties
the index. A term therefore lasts until the cluster's members change, and does not end because a node is down.
"""

import asyncio
from typing import Final, NamedTuple

import msgspec

from impl.base.errors import NotReady, OutcomeUnknown
from impl.base.model import CONTROL_START, Head, ReplicaSet
from impl.node.context import NodeContext
from impl.node.interface import ObjectWriter, inline
from impl.protocol.cache import Term
from impl.protocol.operations import Condition

PATH: Final = CONTROL_START + "index-replicas"
_NO_TERM: Final = Term(0, ())
_decode: Final = msgspec.msgpack.Decoder(tuple[str, ...]).decode


class _Checked(NamedTuple):
    """A term, with the head that defines it and the replica set with which it was last found to agree."""

    head: Head | None
    group: ReplicaSet | None
    term: Term


class Terms:
    """The register of the index's current term. Methods raise NoQuorum, DiskFull or NotReady if it is unavailable."""

    def __init__(self, context: NodeContext, registers: ObjectWriter) -> None:
        self._topology = context.topology
        self._registers = registers
        self._changing = asyncio.Lock()
        self._checked = _Checked(None, None, _NO_TERM)

    async def current(self) -> Term:
        """Return the current term, after beginning a new one if its replicas are not the right nodes."""
        head, (_, group) = await self._registers.head(PATH), self._topology.locate(PATH)
        if head is self._checked.head and group is self._checked.group:
            return self._checked.term
        if (term := _term_in(head)).replicas != self._wanted():
            return await self.end(term)
        self._checked = _Checked(head, group, term)
        return term

    async def end(self, term: Term) -> Term:
        """End a term, which invalidates all entries of all origins, and return a later term."""
        async with self._changing:
            if await self._read() == term:
                replicas = inline(msgspec.msgpack.encode(self._wanted()))
                same = Condition("generation_is", generation=term.number)
                try:
                    await self._registers.write(PATH, replicas, condition=same, write_id=None, content_type="")
                except OutcomeUnknown as error:  # This is not the outcome of the client's request.
                    raise NotReady(f"the replicas of the cache's index cannot be appointed: {error}") from error
            return await self._read()

    def _wanted(self) -> tuple[str, ...]:
        return tuple(sorted(self._topology.locate(PATH)[1].source.nodes))

    async def _read(self) -> Term:
        return _term_in(await self._registers.head(PATH))


def _term_in(head: Head | None) -> Term:
    return _NO_TERM if head is None or head.body is None else Term(head.generation, _decode(head.body))
