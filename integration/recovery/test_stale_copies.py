"""`amberio recover` needs consent unless it can tell the default origin's stale copies from live objects."""

import asyncio
from contextlib import nullcontext
from functools import partial
from pathlib import Path

import msgspec
import pytest

from impl.base.errors import Unrecoverable
from impl.services.recovery.checkpoint import read_checkpoint
from impl.services.recovery.cutoffs import require_exact_cutoffs
from impl.services.recovery.store import SiteStore
from integration.simulation.scripted import simulated
from integration.support.cluster import Nodes, running, wait_until
from integration.support.lost_site import RECOVERABLE, Successor
from tracegen.amberio.cluster.sim.environment import SimClock
from tracegen.amberio.cluster.sim.transport import open_bucket
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, OriginShape
from tracegen.amberio.targets.incidents.checkpoints import KEYS
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite

pytestmark = pytest.mark.gate

THROUGH = OriginShape("s3", "write_through", request_lifetime_s=900)


@pytest.mark.parametrize(
    ("case", "doubt"),
    [
        ("attached", ""),
        ("abandoned afterwards", ""),
        ("lost meanwhile", "did not end"),
        ("abandoned meanwhile", "did not end"),
        ("copied", "new times"),
        ("mode none", "up to date"),
        ("mode none without copies", ""),
    ],
)
def test_a_recovery_is_refused_exactly_if_a_cutoff_may_be_wrong(tmp_path: Path, case: str, doubt: str) -> None:
    async def script(site: IncidentSite) -> None:
        operator, origin = site.operator, site.origin
        await operator.reconfigure({"recovery": {"enabled": True}})
        await site.client.create("edge")
        if case != "mode none without copies":
            await site.put("edge/k", size_bytes=1)
        if is_none := case.startswith("mode none"):
            await operator.reconfigure({"archive": {"mode": "none"}})
        if is_cut_short := case.endswith("meanwhile"):
            origin.refused_keys.add("own/k")
        await operator.attach("edge", "s3://cloud/own/", mode="write_through")
        await (asyncio.sleep(A_WHILE_S) if is_cut_short else operator.await_transfer("edge"))
        if case.startswith("abandoned"):
            await operator.detach("edge", "abandon")
        await operator.call("admin:SaveCheckpoint")
        await operator.stop("n1")
        for key, (about, body) in origin.objects().items() if case == "copied" else ():
            origin.fake_bucket.swap(
                key, (msgspec.structs.replace(about, modified_at_ms=about.modified_at_ms + 9000), body)
            )
        store = SiteStore(
            open_bucket(origin, "recovery", SimClock(site.cluster.loop), site.rng), "own/" if is_none else KEY_PREFIX
        )
        checkpoint = await read_checkpoint(store.origin_bucket, store.prefix, KEYS)
        with pytest.raises(Unrecoverable, match=f"edge .*{doubt}") if doubt else nullcontext():
            await require_exact_cutoffs(checkpoint, store, is_directory=False)

    simulated(script, tmp_path, ONE, THROUGH)


@pytest.mark.deep
def test_the_times_of_a_directory_are_trusted_only_with_consent(tmp_path: Path) -> None:
    default = tmp_path / "default"
    archive = {"archive_type": "directory", "directory": {"path": str(default)}, "mode": "write_through"}
    default.mkdir()
    with running(Nodes(tmp_path / "old", 1, preset=RECOVERABLE.plus(archive=archive))) as site:

        def is_transferred(name: str) -> bool:
            return not site.request(f"GET /_admin/v1/buckets/{name}/cache").json.get("transfer")

        assert [site.request(f"PUT /{path}").status for path in ("empty", "filled", "filled/k")] == [200] * 3
        for name in ("empty", "filled"):
            (tmp_path / name).mkdir()
            site.json("origin", "attach", name, f"file://{tmp_path / name}", "--mode", "write_through")
        for name in ("empty", "filled"):
            wait_until(partial(is_transferred, name), every_s=0.2)
        site.json("cluster", "checkpoint")
    refused = Successor(tmp_path / "new", 1, origin=default).attempt()
    assert refused.code == 2 and "--accept-problems" in refused.err
    assert "filled (the times in a directory" in refused.err and "empty (" not in refused.err
