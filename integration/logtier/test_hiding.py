"""A node does not start with a section `log` that would hide a bucket."""

from dataclasses import dataclass
from itertools import product
from pathlib import Path

import pytest

from integration.simulation.scripted import simulated
from integration.support.cluster import running, wait_until
from integration.support.logged import Logged
from tracegen.amberio.targets.incidents.origin import THREE, THROUGH
from tracegen.amberio.targets.incidents.site import IncidentSite

pytestmark = pytest.mark.gate


@dataclass
class Site(Logged):
    """A node that has no log while `settings` has an empty list of buckets."""

    def sections(self) -> dict[str, object]:
        return super().sections() | ({} if self.settings["buckets"] else {"log": {}})

    def refusal(self, **settings: object) -> str:
        """Start the node with other settings, assert that it exits without serving, and return what it has logged."""
        self.settings, before = settings, len(self.log("n1"))
        self.launch("n1")
        assert self.processes.pop("n1").wait(120) == 2
        logged = self.log("n1")[before:]
        assert '"serving"' not in logged
        return logged


@pytest.mark.deep
def test_a_node_starts_only_with_a_list_that_hides_no_data(tmp_path: Path) -> None:
    with running(node := Site(tmp_path, 1, settings={"buckets": ["logged", "emptied"]})):
        for bucket in ("logged", "ordinary", "emptied", "deleted"):
            node.client().create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
        for bucket in ("emptied", "deleted"):
            node.client().delete_bucket(Bucket=bucket)
        for bucket in ("logged", "ordinary"):
            node.client().put_object(Bucket=bucket, Key="k", Body=b"held", ObjectLockLegalHoldStatus="ON")
        assert node.request("PUT /_/api/v1/blobs/loose/k", b"outside buckets").status == 201
        node.stop("n1")

        assert "not in the log: ordinary;" in node.refusal(buckets=["logged", "ordinary"])
        assert "not in the log: loose, ordinary;" in node.refusal(buckets=["*"])
        assert "is in the log: logged;" in node.refusal(buckets=["emptied"])
        assert "the buckets of the log amberio-log" in node.refusal(buckets=["logged"], name="other")
        assert "log.backend is none" in node.refusal(buckets=[])

        node.settings = {"buckets": ["logged", "deleted"]}
        node.start()
        wait_until(lambda: [node.request(f"GET /{name}/k").body for name in ("logged", "ordinary")] == [b"held"] * 2)
        assert node.request("HEAD /deleted").status == 404


def test_until_it_stops_no_node_says_that_a_hidden_bucket_is_missing_or_creates_another(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[int]:
        await site.client.create("photos")
        await site.operator.reconfigure({"log": {"backend": "redis", "url": "redis://log", "buckets": ["photos"]}})
        requests = product(site.cluster.nodes, (("HEAD", "/photos"), ("PUT", "/photos"), ("GET", "/")))
        return [(await site.client.ask(*line, at=node)).status for node, line in requests]

    assert simulated(script, tmp_path, THREE, THROUGH) == [503] * 9
