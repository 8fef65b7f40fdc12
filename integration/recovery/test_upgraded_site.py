"""A site can be recovered with what it shipped before origins kept versions."""

import sys
from pathlib import Path

import pytest

from integration.support import moto_server
from integration.support.attached import BucketClient, attached
from integration.support.cluster import PROGRAM, Nodes, running, wait_until
from integration.support.lost_site import RECOVERABLE, Successor

EARLIER_RELEASE = """
import runpy, impl.protocol.versions as versions, impl.storage.engine as engine
versions.has_history, engine.BACKFILLED = lambda head: False, "unused"
import impl.origin.remote.bucket.labels as labels
labels.KEY, labels.EXACT = "unused-1", "unused-2"
runpy.run_module("impl.server", run_name="__main__")
"""
"""A node that ships only current objects, with shorter labels."""


class Upgraded(Nodes):
    program: tuple[str, ...] = (sys.executable, "-c", EARLIER_RELEASE)

    def command(self, node: str) -> list[str]:
        return [*self.program, *super().command(node)[len(PROGRAM) :]]


@pytest.mark.deep
def test_an_upgraded_site_that_reports_no_losses_is_recovered_completely(tmp_path: Path) -> None:
    with moto_server.running() as moto:
        with running(Upgraded(tmp_path / "old", 1, preset=RECOVERABLE)) as old:
            bucket = attached(old, moto, mode="write_through")
            client, etag = bucket.clients[0], old.request(f"PUT /_/api/v1/blobs/{bucket.name}/plain").headers["etag"]
            client.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
            bodies = {client.put_object(Key="k", Body=body)["VersionId"]: body for body in (b"1", b"2")}
            client.delete_object(Key="k")
            assert bucket.origin.listed(Prefix=".amberio/versions/") == []
            old.stop("n1")
            old.program = PROGRAM
            old.start()
            wait_until(lambda: not old.request("GET /_admin/v1/recovery").json["losses"])
        with running(Successor(tmp_path / "new", 1, origin=bucket.settings()["url"], endpoint=moto.url)) as new:
            client = BucketClient(new.client(key="AKIAROOT"), bucket.name)
            assert {version: client.get("k", VersionId=version) for version in bodies} == bodies
            client.put("plain", b"no conflict")
            assert client.head_object(Key="plain", VersionId="null")["ETag"] == etag
