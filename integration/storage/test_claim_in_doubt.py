"""A commit whose sync fails may still be on the disk, where the next start finds it."""

import asyncio
from pathlib import Path

import pytest

from impl.base.errors import InternalError
from impl.storage.engine import Batch
from tracegen.amberio.cluster.checking import check_run
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.scenarios.scenario import ClusterShape
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.incidents import run
from tracegen.amberio.targets.incidents.site import A_WHILE_S, Incident, IncidentSite
from tracegen.core.run_paths import RunPaths


async def fail_the_sync_of_a_claim(site: IncidentSite, monkeypatch: pytest.MonkeyPatch) -> str:
    """Make a disk of n1 fail after it has stored the first write of a path, and return the path."""
    await asyncio.sleep(A_WHILE_S)
    context = site.deployment.runtime("n1").context
    path = next(path for path in map(str, range(100)) if context.topology.locate(path)[1].preferred == "n1")
    disk = context.store.disks.of_path(path)
    commit = disk.engine.commit

    def commit_and_fail(batch: Batch) -> None:
        commit(batch)
        if batch.events:
            raise InternalError("the sync failed")

    monkeypatch.setattr(disk.engine, "commit", commit_and_fail)
    await site.client.ask("PUT", path, b"first", at="n1")
    expect("the disk has failed", disk.is_failed, True)
    return path


@pytest.mark.gate
@pytest.mark.parametrize(
    ("writer", "change"),
    [("n1", ""), ("n2", ""), pytest.param("n1", "replace n3 n4; finalize", marks=pytest.mark.deep)],
)
def test_a_key_stays_writable_if_a_disk_fails_during_its_first_write_and_tlc_accepts_the_late_claim(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, writer: str, change: str
) -> None:
    async def script(site: IncidentSite) -> None:
        path = await fail_the_sync_of_a_claim(site, monkeypatch)
        site.bodies[path] = b"second"
        expect("the next write", (await site.client.ask("PUT", path, b"second", at=writer)).status, 201)
        await site.operator.restart("n1")
        if change:
            await site.membership.follow(change)

    shape = ClusterShape(nodes=4, spares=1, slots=8, disks_per_node=2)
    monkeypatch.setattr(run, "INCIDENTS", {"claim": Incident(script, shape)})
    result = run_case(Case(1, "incidents", "claim"), tmp_path, keep=True)
    assert result.found == ()

    paths = RunPaths(Path(result.kept))
    trace = paths.traces / "n1.1.ndjson"
    assert '"PromiseNext"' in trace.read_text()
    # A claim that was sent may not follow a higher ballot of its own node.
    trace.write_text(trace.read_text().replace('"is_unsent":true', '"is_unsent":false'))
    assert check_run(paths)[0].status == ("refused" if writer == "n1" else "accepted")
