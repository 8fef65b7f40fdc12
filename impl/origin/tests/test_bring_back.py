"""An evicted body is restored from the origin before a new version is added, and conditions stay exact."""

import asyncio
import hashlib
from collections.abc import AsyncGenerator
from typing import Any, Final
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.errors import Overloaded
from impl.base.model import NO_BALLOT, Head, PartRef, ReplicaSet, Stored
from impl.node.coordinator.coordinator import Chosen
from impl.node.interface import BodySource, Written
from impl.node.node import Node
from impl.node.register_store import RegisterStore
from impl.node.tests.rig import context_of, seen_by
from impl.origin.exclusive.eviction.restorer import BRING_BACK_ATTEMPTS, Restorer
from impl.origin.exclusive.store import OriginStore
from impl.origin.remote.bucket.tests.rig import Clock, FixedRandom
from impl.protocol.change import apply
from impl.protocol.operations import Change, Condition, Mark, Put

PATH: Final = "bucket/key"
GROUP: Final = ReplicaSet(("n1",), 1)
NEW: Final = b"a new version"


def stored(body: bytes) -> Stored:
    digest = hashlib.sha256(body).hexdigest()
    return Stored(None, (PartRef(digest, len(body)),), len(body), digest)


def put(body: bytes, condition: Condition, versioned: bool = False) -> Change:
    of_body = stored(body)
    return Put(
        body.decode(), condition, etag=of_body.etag, size_bytes=len(body), parts=of_body.parts, versioned=versioned
    )


class Register:
    """The register of the path. Before each of the next `rivals` writes, another client replaces the object."""

    def __init__(self, writes: int) -> None:
        self.head_now: Head | None = None
        self.bodies: dict[str | None, bytes] = {}
        self.rivals = 0
        for number in range(writes):
            self.replace(f"body {number}".encode())

    def replace(self, body: bytes) -> None:
        self.bodies[stored(body).etag] = body
        self.head_now = apply(put(body, Condition()), self.head_now).head

    async def run(self, path: str, change: Change) -> Chosen:
        if self.rivals:
            self.rivals -= 1
            self.replace(f"rival {self.rivals}".encode())
        found, result = self.head_now, apply(change, self.head_now)
        self.head_now = result.head
        return Chosen(result, result.outcome, found, 1, NO_BALLOT, "")

    async def head(self, path: str) -> Head | None:
        return self.head_now

    async def protect_reserved(self, path: str, change: Change) -> None:
        """Do nothing, in place of the writer, because the path is not reserved."""


class Bodies:
    """A body store that reads from a simulated origin, and records the parts that it stores in `on_disk`."""

    def __init__(self, register: Register) -> None:
        self.on_disk: set[PartRef] = set()
        self._register = register

    async def store(
        self, source: BodySource, slot: int, group: ReplicaSet, inline_bytes_max: int = 0, path: str = ""
    ) -> Stored:
        body = stored(await source.read())
        self.on_disk.update(body.parts)
        return body

    async def read(self, path: str, head: Head, start: int, end: int) -> AsyncGenerator[bytes, None]:
        yield self._register.bodies[head.etag][start:end]


def node(register: Any, bodies: Any, lags: bool = False) -> Node:
    """Return a node whose bodies may all be evicted.

    Its write-back backlog is full after one write, or from the start if `lags` is true.
    """

    async def check_free_space(path: str) -> None:
        if lags or register.head_now != shipped:
            raise Overloaded("too much waits for the origin")

    disks = Mock(serving=())
    context = context_of(topology=seen_by("n1", GROUP), clock=Clock(), random=FixedRandom(), disks=disks)
    shipped = register.head_now
    restorer = Restorer(context, AsyncMock(), register, register, Mock(), bodies, bodies)
    tiering = Mock(restorer=restorer, writer=register, through=AsyncMock(), check_free_space=check_free_space)
    return Node(context, OriginStore(context, RegisterStore(context, Mock()), tiering, AsyncMock()))


def write(node: Node, operation: str, condition: Condition) -> Written:
    if operation == "mark":
        return asyncio.run(node.mark(PATH, condition=condition, write_id="new", versioned=True))
    body = stored(NEW)
    writing = node.write(PATH, body, condition=condition, write_id="new", content_type="", versioned=True)
    return asyncio.run(writing)


ETAGS = st.sampled_from([stored(body).etag for body in (b"body 0", b"body 1", b"another")])
CONDITIONS = (
    st.sampled_from([Condition(), Condition("absent"), Condition("exists")])
    | st.builds(Condition, st.sampled_from(["etag_is", "etag_is_not"]), ETAGS)
    | st.builds(lambda generation: Condition("generation_is", generation=generation), st.integers(0, 4))
)
OPERATIONS = ("put", "mark")


@given(st.integers(0, 2), st.sampled_from(OPERATIONS), CONDITIONS)
def test_a_condition_means_the_same_whether_or_not_the_body_has_to_come_back(
    writes: int, operation: Any, condition: Condition
) -> None:
    register = Register(writes)
    before = register.head_now
    bodies = Bodies(register)
    expected = apply((Put if operation == "put" else Mark)("new", condition, versioned=True), before).outcome
    assert write(node(register, bodies), operation, condition).outcome == expected
    if expected == "applied" and before is not None:
        assert bodies.on_disk == set(before.parts)


@pytest.mark.parametrize("operation", OPERATIONS)
def test_restoring_a_body_is_retried_after_concurrent_writes_and_finally_fails_with_slow_down(operation: str) -> None:
    register = Register(1)
    bodies = Bodies(register)
    register.rivals = BRING_BACK_ATTEMPTS - 1
    assert write(node(register, bodies), operation, Condition()).outcome == "applied"
    assert register.head_now is not None
    assert {ref for version in register.head_now.older for ref in version.parts} <= bodies.on_disk
    register = Register(1)
    register.rivals = BRING_BACK_ATTEMPTS
    with pytest.raises(Overloaded, match="slow down"):
        write(node(register, Bodies(register)), operation, Condition())


def test_a_write_that_is_refused_for_the_backlog_adds_nothing_to_it() -> None:
    register = Register(1)
    before = register.head_now
    with pytest.raises(Overloaded, match="waits for the origin"):
        write(node(register, Bodies(register), lags=True), "put", Condition())
    assert register.head_now == before


def test_a_delete_is_accepted_even_if_the_write_back_backlog_is_full() -> None:
    register = Register(1)
    assert write(node(register, Bodies(register), lags=True), "mark", Condition()).outcome == "applied"
