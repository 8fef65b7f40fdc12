"""Objects that a lost site has shipped on demand, in the mode `none`."""

from pathlib import Path

import pytest

from integration.support.attached import BucketClient
from integration.support.cluster import Nodes, read_files, running, wait_until
from integration.support.lost_site import RECOVERABLE, Successor
from integration.support.presets import DIRECTORY_ARCHIVE

pytestmark = pytest.mark.gate


@pytest.mark.deep
def test_a_recovered_site_keeps_objects_shipped_on_demand_up_to_date(tmp_path: Path) -> None:
    def archived() -> bytes:
        return b"".join(read_files(old.root / "archive").values())

    archive = DIRECTORY_ARCHIVE | {"rules": [{"prefix": "manual/", "mode": "none"}]}
    with running(Nodes(tmp_path / "old", 1, preset=RECOVERABLE.plus(archive=archive))) as old:
        client = BucketClient(old.client(key="AKIAROOT"), "manual")
        client.create_bucket()
        for key in ("deleted", "replaced"):
            client.put(key, b"the first body")
        assert old.json("origin", "ship", "manual/")["shipped"] == 2
        old.json("cluster", "checkpoint")
    with running(Successor(tmp_path / "new", 1, origin=old.root / "archive")) as new:
        client = BucketClient(new.client(key="AKIAROOT"), "manual")
        client.put("new", b"never shipped")
        client.delete_object(Key="deleted")
        client.put("replaced", b"the second body")
        wait_until(lambda: b"the first body" not in archived() and b"the second body" in archived(), timeout_s=20)
        assert b"never shipped" not in archived()
