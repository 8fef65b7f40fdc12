"""The defects of the links between nodes in docs/known-issues.md. Each test states the right behaviour."""

from contextlib import suppress

import pytest

from impl.cluster.tests.rig import connected
from impl.tests.waiting import run_in_idle_time, until

pytestmark = pytest.mark.gate


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A node can call a peer healthy before both links are back"
)
def test_a_peer_is_suspect_while_its_bulk_link_is_down() -> None:
    async def status() -> str:
        async with connected() as (peers, _):
            await until(lambda: peers.statuses()["n2"].status == "healthy")
            peers.distrust("n2", "a part was corrupted")
            with suppress(TimeoutError):
                await until(lambda: peers.statuses()["n2"].status == "suspect")
            return peers.statuses()["n2"].status

    assert run_in_idle_time(status()) == "suspect"
