"""A write that is attempted several times takes effect once, even if its replicas know different heads."""

import asyncio
from pathlib import Path
from typing import cast

import pytest

from impl.base.errors import OutcomeUnknown, PeerError
from impl.base.model import RECENT_WRITES_MAX, Ballot, Head, ReplicaSet
from impl.node.tests.coordinating import coordinating
from impl.protocol.change import apply
from impl.protocol.messages import Accept, Prepare, State
from impl.protocol.operations import Put
from impl.tests.waiting import until

GROUP = ReplicaSet(("n2", "n1", "n3", "n4", "n5"), 3)
CHOSEN = 17
"""The last generation that is chosen when the write begins; a higher one that a replica reports never will be."""


def written(generation: int) -> Head | None:
    """Return the head after `generation` writes by other clients."""
    head: Head | None = None
    for number in range(generation):
        head = apply(Put(f"other-{number}"), head).head
    return head


@pytest.mark.parametrize("found", [(CHOSEN + 3, CHOSEN), (CHOSEN, CHOSEN + 3)])
def test_a_write_that_a_head_may_have_forgotten_is_not_made_again(found: tuple[int, int], tmp_path: Path) -> None:
    """The proposal that is chosen may be the earlier or the later one, whichever makes the lower generation."""

    async def scenario() -> None:
        async with coordinating(tmp_path, GROUP) as (coordinator, others):
            running = asyncio.ensure_future(coordinator.run("p", Put("ours")))

            async def promise(generation: int) -> None:
                await until(lambda: others.requests and isinstance(others.requests[-1], Prepare))
                ballot = cast(Prepare, others.requests[-1]).ballot
                for node in ("n3", "n4", "n5"):
                    others.respond(node, State(ballot, Ballot(generation, "n4"), written(generation)))

            for generation in found:
                await promise(generation)
                await until(lambda: isinstance(others.requests[-1], Accept))
                for node in ("n2", "n3", "n4", "n5"):
                    others.respond(node, PeerError("no answer in time"))
            # one of our proposals made CHOSEN + 1, and was followed by as many writes as a head remembers
            await promise(CHOSEN + 1 + RECENT_WRITES_MAX)
            with pytest.raises(OutcomeUnknown):
                await running
            assert isinstance(others.requests[-1], Prepare), "it is proposed once more"

    asyncio.run(scenario())
