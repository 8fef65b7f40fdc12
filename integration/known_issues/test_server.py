"""The right behaviour for the server's known defects. Each test's `reason` is a heading in docs/known-issues.md."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TypeVar
from unittest.mock import Mock

import pytest

from impl.base.errors import InternalError
from integration.support import moto_server
from integration.support.attached import attached
from integration.support.cluster import Nodes, running
from integration.support.presets import ADMINISTERED
from tracegen.core.cluster import RouteFaults
from tracegen.core.run_paths import RunPaths
from tracegen.systems.amberio.deployment.simulated import SimDeployment
from tracegen.systems.amberio.scenario import NO_ORIGIN, ClusterShape, OriginShape
from tracegen.systems.amberio.scripting import expect, until
from tracegen.systems.amberio.sim.simulation import simulation
from tracegen.systems.amberio.targets.incidents.origin import ONE
from tracegen.systems.amberio.targets.incidents.site import A_WHILE_S, IncidentSite

pytestmark = pytest.mark.gate
T = TypeVar("T")


def simulated(
    script: Callable[[IncidentSite], Awaitable[T]], home: Path, shape: ClusterShape, origin: OriginShape = NO_ORIGIN
) -> T:
    """Return the result of a script on a traced cluster. An error of the script does not count as the known defect."""
    results: list[T] = []

    async def main(site: IncidentSite) -> None:
        await site.cluster.start()
        await asyncio.sleep(A_WHILE_S)
        results.append(await script(site))

    (paths := RunPaths(home)).make()
    with simulation(1, 600) as sim:
        if errors := sim.errors_of(main(IncidentSite(SimDeployment(sim, paths, shape, origin), "known", 1))):
            pytest.fail("\n".join(errors))
    return results[0]


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="A late request of a crashed node can undo a flush")
def test_a_deleted_object_does_not_appear_at_the_origin_after_a_flush(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.put("kept", size_bytes=1)
        await site.until_shipped()
        site.origin.route("n1").faults = RouteFaults(late=1.0, late_s=60.0)
        await site.put("deleted", size_bytes=1)
        await until("the shipment is on its way", lambda: site.origin.late)
        await site.cluster.kill("n1")
        site.origin.route("n1").faults = RouteFaults()
        await site.operator.launch("n1")
        await site.delete("deleted")
        expect("the failures", (await site.operator.call("admin:FlushOrigin", bucket="*"))["failed"], {})
        expect("the flushed objects", list(site.archived()), ["kept"])
        await asyncio.sleep(60)
        return list(site.archived())

    assert simulated(script, tmp_path, ONE, OriginShape("s3", "write_back", request_lifetime_s=900)) == ["kept"]


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="A disk that fails during a recovery can block a key at one node"
)
def test_a_node_whose_disk_fails_during_the_recovery_of_a_key_takes_the_next_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def script(site: IncidentSite) -> int:
        context, path = site.deployment.runtime("n1").context, "lost"
        disk = context.store.disks.of_path(path)
        await site.put(path, size_bytes=1, at="n1")
        site.deployment.corrupt_rows("n1", path)
        monkeypatch.setattr(disk.engine, "commit", Mock(side_effect=InternalError("the sync failed")))
        await site.client.ask("PUT", path, b"first", at="n1")
        expect("the paths that the failed disk may have", disk.in_doubt, {path})
        return (await site.client.ask("PUT", path, b"second", at="n1")).status

    assert simulated(script, tmp_path, ClusterShape(disks_per_node=2)) == 201


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="A node with a failed disk does not list its shipments")
def test_a_node_with_a_failed_disk_lists_the_shipments_of_its_other_disk(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> int:
        site.cluster.numbered_disks("n1")[2].is_failing = True
        await site.put(*"abcdefgh", size_bytes=1, at="n2")
        await until("the disk has failed", lambda: not site.deployment.runtime("n1").context.store.disks.health[2])
        return (await site.client.ask("GET", "/_/api/v1/archive/index", at="n1")).status

    assert simulated(script, tmp_path, ClusterShape(disks_per_node=2), OriginShape("s3", "write_back")) == 200


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="A cached list can lack an object's checksum algorithm")
def test_a_cached_list_has_the_checksum_algorithm_of_an_object_that_was_read_by_range(tmp_path: Path) -> None:
    with moto_server.running() as moto, running(Nodes(tmp_path, 1, preset=ADMINISTERED)) as nodes:
        bucket = attached(nodes, moto)
        bucket.clients[0].listed()
        bucket.origin.put("k", bytes(1_000_000), ChecksumAlgorithm="SHA1")
        nodes.request(f"GET /{bucket.name}/k", range="bytes=0-0", cache_control="no-cache")
        (listed,) = bucket.clients[0].list_objects_v2()["Contents"]
    assert listed.get("ChecksumAlgorithm") == ["SHA1"]


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="Copying a foreign object onto itself can be a conflict")
def test_an_unread_foreign_object_can_be_copied_onto_itself(tmp_path: Path) -> None:
    with moto_server.running() as moto, running(Nodes(tmp_path, 1, preset=ADMINISTERED)) as nodes:
        bucket = attached(nodes, moto, mode="write_through")
        bucket.origin.put("k", b"theirs")
        path = f"/{bucket.name}/k"
        reply = nodes.request(f"PUT {path}", b"", x_amz_copy_source=path, x_amz_metadata_directive="REPLACE")
    assert reply.status == 200, reply
