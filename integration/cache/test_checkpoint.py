"""What an operator sees of the cluster's state at its origin. The simulator's incidents test its consistency."""

from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from impl.base import metrics
from impl.services.recovery.layout import CHUNKS, MANIFEST
from impl.services.recovery.store import MANIFESTS_KEPT
from impl.tests.moved import assert_moved, moved
from integration.support.attached import ORIGIN_SECRET, attached
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Moto
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.gate


@pytest.mark.deep
def test_the_status_and_the_metrics_say_what_the_loss_of_the_site_would_cost(moto: Moto, tmp_path: Path) -> None:
    often = {"recovery": {"every_s": 0.2, "verify_every_s": 0.5}}
    with running(Nodes(tmp_path, 1, preset=ADMINISTERED, more=often)) as node:

        def says(text: str) -> bool:
            return text in node.amberio("cluster", "status").out

        assert says("no exclusive origin keeps them") and node.amberio("cluster", "checkpoint").code == 1
        home, other = attached(node, moto, mode="write_through"), attached(node, moto, mode="write_back")
        assert node.amberio("cluster", "checkpoint").code == 0
        wait_until(lambda: says(f"now: nothing\nrecover from: s3://{home.origin.bucket}/"))
        stored = home.origin.get(MANIFEST)
        assert stored and not any(text.encode() in stored for text in (home.name, ORIGIN_SECRET, "AKIAROOT"))

        moto.trouble = lambda request: "refuse" if other.origin.bucket in request["PATH_INFO"] else None
        other.clients[0].put("k")
        assert says("1 object not shipped yet")
        wait_until(lambda: says(f"a recovery would fail: the origin s3://{other.origin.bucket}/"))
        assert_moved(node.scrape(), metrics.CHECKPOINTS, metrics.RECOVERY_PROBLEMS, metrics.RECOVERY_VERIFIED_SECONDS)

        moto.trouble = lambda _: "refuse"
        with pytest.raises(ClientError, match="NotSaved"):
            home.clients[0].put_bucket_tagging(Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        assert says("changes of the settings not saved yet")
        wait_until(lambda: says("problem: n1: the settings are not saved"))
        assert_moved(node.scrape(), metrics.CHECKPOINT_FAILING)

        moto.reset()
        wait_until(lambda: says("now: nothing"))
        wait_until(lambda: not moved(node.scrape()) & {metrics.RECOVERY_PROBLEMS.name, metrics.CHECKPOINT_FAILING.name})
        assert "Traceback" not in node.log("n1")


@pytest.mark.deep
def test_an_origin_with_versioning_does_not_grow_with_the_changes_of_settings(moto: Moto, tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, preset=ADMINISTERED, more={"recovery": {"every_s": 0.2}})) as node:
        bucket = attached(node, moto, mode="write_through")
        bucket.origin.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})

        def stored(prefix: str) -> int:
            found = bucket.origin.list_object_versions(Prefix=prefix)
            return len(found.get("Versions", ())) + len(found.get("DeleteMarkers", ()))

        for number in range(MANIFESTS_KEPT + 5):
            tags = [{"Key": f"k{at}", "Value": f"{number:0200}"} for at in range(30)]
            bucket.clients[0].put_bucket_tagging(Tagging={"TagSet": tags})
        wait_until(lambda: stored(CHUNKS) == 1 and stored(MANIFEST) <= MANIFESTS_KEPT + 1)
        assert node.request("PUT /local", b"").status == 200
        found = node.request("POST /_admin/v1/recovery/verify", b"").json
        assert (found["problems"], found["incomplete_buckets"]) == ([], ["local"])
