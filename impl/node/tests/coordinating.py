"""A coordinator in a cluster whose other replicas answer when the test says so."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import cast
from unittest.mock import AsyncMock

from impl.base.environment import Clock
from impl.base.errors import AmberioError
from impl.base.model import NO_BALLOT, Ballot, ReplicaSet
from impl.cluster.peers import OnReply
from impl.config.limits import ADVANCED_DEFAULTS
from impl.node.coordinator.coordinator import Coordinator
from impl.node.replica.part_pinning import PartPinning
from impl.node.replica.replica import Replica
from impl.node.rounds import Rounds
from impl.node.tests.rig import context_of, seen_by
from impl.protocol.messages import Failure, Reply, Request, State
from impl.protocol.operations import READ
from impl.storage.tests.rig import Remembering, opened
from impl.tests.waiting import LoopClock, run_in_idle_time, until

GROUP = ReplicaSet(("n2", "n1", "n3"), 2)


class Silent:
    """This node's own replica, which does not vote."""

    def handle(self, request: Request, respond: Callable[[Reply], None]) -> None:
        respond(Failure("behind"))


class Others:
    """The other replicas, which answer when the test says so."""

    def __init__(self) -> None:
        self.requests: list[Request] = []
        self.deletions: list[tuple[str, Ballot]] = []
        self.not_ready: str | None = None
        self._waiting: dict[str, OnReply] = {}

    def start(self, nodes: Sequence[str], request: Request, timeout_s: float, on_reply: OnReply) -> None:
        self.requests.append(request)
        self._waiting = dict.fromkeys(nodes, on_reply)

    def silent_s(self, node: str) -> float:
        return 0.0

    def promise(self, node: str) -> None:
        self.respond(node, State(self.requests[-1].ballot, NO_BALLOT, None))  # type: ignore[union-attr]

    def respond(self, node: str, reply: Reply | AmberioError) -> None:
        self._waiting[node](node, reply)


@asynccontextmanager
async def coordinating(
    directory: Path, group: ReplicaSet, clock: Clock | None = None
) -> AsyncIterator[tuple[Coordinator, Others]]:
    """Yield the coordinator of n1, and a double of the other replicas of the group."""
    async with opened(directory) as store:
        store.records.disk_generation = 1
        rounds, others = Rounds("n1", store.records, ADVANCED_DEFAULTS), Others()
        await rounds.open()
        yield (
            Coordinator(
                context_of(
                    topology=seen_by("n1", group),
                    registers=store.registers,
                    is_replica=lambda slot: "n1" in group.nodes,
                    rounds=rounds,
                    not_ready=lambda slot=None: others.not_ready,
                    knows_its_claims=lambda: True,
                    peers=others,
                    tracer=Remembering(),
                    clock=clock or LoopClock(),
                ),
                cast(Replica, Silent()),
                cast(PartPinning, None),
                check_unfinished=AsyncMock(),
                on_deleted=lambda path, ballot: others.deletions.append((path, ballot)),
            ),
            others,
        )


def run(
    directory: Path, scenario: Callable[[Coordinator, Others], Awaitable[None]], clock: Clock | None = None
) -> None:
    """Run this scenario with a coordinator that has just asked the others for promises, to read the path p."""

    async def main() -> None:
        async with coordinating(directory, GROUP, clock) as (coordinator, others):
            running = asyncio.ensure_future(coordinator.run("p", READ))
            await until(lambda: others.requests)
            try:
                await scenario(coordinator, others)
            finally:
                running.cancel()
                await asyncio.gather(running, return_exceptions=True)

    run_in_idle_time(main())
