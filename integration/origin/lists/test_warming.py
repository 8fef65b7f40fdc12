"""If a step of warming an exclusive bucket succeeds, its page of the list is cached. The node is simulated."""

import asyncio
from contextlib import AbstractContextManager
from pathlib import Path
from unittest.mock import patch

import pytest

from impl.base.errors import NotReady
from impl.origin.cache.index.index import Index
from impl.origin.exclusive.reading import overlay
from tracegen.amberio.cluster.deployment.simulated import SimDeployment
from tracegen.amberio.cluster.origin.s3 import location
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.cluster.sim.simulation import simulation
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, OriginShape
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite
from tracegen.core.cluster import ExistingObject
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.gate


def list_requests_after_warming(home: Path, during_warming: AbstractContextManager[object]) -> int:
    """Warm the last 2 of 200 objects without a cursor, and return how often a list of them then asks the origin."""
    prefix = f"{KEY_PREFIX}photos/"

    async def script(site: IncidentSite) -> None:
        site.origin.hold([ExistingObject(f"{prefix}{number:03}", b"x", "text/plain") for number in range(200)])
        await site.cluster.start()
        await asyncio.sleep(A_WHILE_S)
        await site.operator.attach("photos", **location(prefix), mode="write_through")
        await site.operator.await_transfer("photos")
        await site.operator.call("admin:InvalidateCache", bucket="photos", prefix="")
        with during_warming:
            step = await site.operator.call("admin:WarmCache", bucket="photos", prefix="", cursor='["197", 0]')
        expect("the warmed objects", step["objects"], 2)
        site.origin.requests.clear()
        node = site.deployment.runtime("n1").node
        await site.cluster.sim_node("n1").run(node.list_objects("photos/", 10, "photos/197"))

    (paths := RunPaths(home)).make()
    with simulation(1, 600) as sim:
        site = IncidentSite(
            SimDeployment(sim, paths, ONE, OriginShape("s3", "write_through", scope="bucket")), "warm", 1
        )
        assert not sim.errors_of(script(site))
    return site.origin.requests["list_objects"]


def test_a_page_far_from_all_cursors_is_cached(tmp_path: Path) -> None:
    assert list_requests_after_warming(tmp_path, patch.object(overlay, "PAGE_MAX", 4)) == 0


@pytest.mark.deep
@pytest.mark.parametrize("method", ["note", "publish"])
def test_an_error_of_the_index_fails_the_step_so_that_it_is_repeated(method: str, tmp_path: Path) -> None:
    errors, original = [NotReady("the index has no majority")], getattr(Index, method)

    async def fail_once(*arguments: object) -> object:
        if errors:
            raise errors.pop()
        return await original(*arguments)

    assert list_requests_after_warming(tmp_path, patch.object(Index, method, fail_once)) == 0 and not errors
