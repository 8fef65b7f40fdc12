"""The upgrade with a stop, from real earlier releases, which are taken from the git history."""

import subprocess
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from impl.protocol.upgrade import OLDEST, VERSIONS
from impl.storage.layout import DATABASE
from integration.support.cluster import running, wait_until
from integration.support.presets import ADMINISTERED
from integration.upgrade.mixed import Mixed
from tracegen.amberio.cluster.upgrades import unpacked

pytestmark = pytest.mark.deep

NEEDS_A_STOP = "the upgrade needs a stop: stop all nodes"


@pytest.mark.parametrize(
    ("revision", "engine", "disks"),
    [("5e121704", "sqlite", ("a", "b")), ("6a8c72c2", "files", ("",)), ("2ea47b6b", "sqlite", ("a", "b"))],
)
def test_old_and_new_nodes_refuse_each_other_and_all_data_is_there_once_all_are_upgraded(
    revision: str, engine: str, disks: tuple[str, ...], tmp_path: Path
) -> None:
    old, more = dict.fromkeys(("n1", "n2", "n3"), unpacked(revision)), {"storage": {"engine": engine}}
    bodies = {"small": b"1", "large": bytes(range(256)) * 400}
    with running(Mixed(tmp_path, 3, preset=ADMINISTERED, more=more, disk_names=disks, releases=dict(old))) as nodes:
        for path, body in bodies.items():
            assert nodes.put("n3", path, body).status == 201

        nodes.waits_for_peers = False
        for upgraded, left in (("n3", ("n1", "n2")), ("n2", ("n1",))):
            assert nodes.stop(upgraded) == 0
            del nodes.releases[upgraded]
            nodes.start(upgraded)
            for node in (upgraded, *left):
                wait_until(lambda node=node: NEEDS_A_STOP in nodes.log(node), timeout_s=30)  # type: ignore[misc]
            if upgraded == "n3":
                wait_until(lambda: nodes.get("n3", "small").status == 503, timeout_s=30)
                bodies["meanwhile"] = b"2"
                assert nodes.put("n1", "meanwhile", b"2").status == 201, "the old majority goes on serving"
        wait_until(lambda: nodes.get("n2", "meanwhile").status == 200, timeout_s=30)
        assert nodes.get("n1", "small").status == 503

        nodes.restart("n1", None)
        for node in nodes.names:
            assert {path: nodes.get(node, path).body for path in bodies} == bodies
            assert "quarantined" not in nodes.log(node) and "a disk was lost" not in nodes.log(node)
        assert nodes.total("cluster_version") == 3 * OLDEST and not list(tmp_path.rglob("*.backup"))
        assert "agreed settings have changed" not in nodes.log("n1")

        assert nodes.stop("n1") == 0
        nodes.releases["n1"] = old["n1"]
        refused = subprocess.run(nodes.command("n1"), capture_output=True, text=True, timeout=60, check=False)
        number = VERSIONS[OLDEST].sqlite_format if engine == "sqlite" else VERSIONS[OLDEST].keyvalue_format
        assert refused.returncode == 2 and f"has format {number}, " in refused.stderr
        del nodes.releases["n1"]
        nodes.start("n1")
        assert {path: nodes.get("n1", path).body for path in bodies} == bodies


def test_a_cluster_that_was_stopped_halfway_through_finalizing_is_upgraded(tmp_path: Path) -> None:
    old, more = dict.fromkeys(("n1", "n2", "n3"), unpacked("2ea47b6b")), {"initial_cluster_version": 1}
    with running(Mixed(tmp_path, 3, preset=ADMINISTERED, more=more, disk_names=("a", "b"), releases=old)) as nodes:
        etag = nodes.put("n1", "kept", b"1").json["etag"]
        assert nodes.total("cluster_version") == 3 and [nodes.stop(node) for node in nodes.names] == [0, 0, 0]
        with closing(apsw.Connection(str(nodes.disk("n1") / "a" / DATABASE))) as connection:
            connection.pragma("user_version", 16)  # all that finalizing had done: one disk of one node is prepared
        nodes.releases.clear()
        nodes.start()
        assert nodes.total("cluster_version") == 3 * OLDEST
        assert nodes.json("cluster", "finalize") == {"before": OLDEST, "version": OLDEST}
        kept = nodes.get("n3", "kept")
        assert (kept.body, kept.headers["etag"]) == (b"1", etag)
