"""This release beside the real previous one, which is taken from the git history."""

import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from impl.protocol.upgrade import NEWEST
from impl.storage.engine import Batch
from impl.storage.layout import DATABASE
from impl.storage.sqlite.engine import Sqlite
from integration.support.cluster import running, wait_until
from integration.support.packages import ROOT
from integration.support.presets import ADMINISTERED
from integration.upgrade.mixed import Mixed

pytestmark = pytest.mark.deep


@pytest.mark.parametrize(("engine", "disks"), [("sqlite", ("a", "b")), ("files", ("",))])
def test_the_previous_release_can_run_until_finalize_and_is_refused_afterwards(
    engine: str, disks: tuple[str, ...], tmp_path: Path
) -> None:
    with running(
        Mixed(tmp_path, 3, preset=ADMINISTERED, more={"storage": {"engine": engine}}, disk_names=disks, previous={"n3"})
    ) as nodes:
        assert nodes.total("cluster_version", "n1", "n2") == 2, "a new cluster with an old node has the old version"
        assert nodes.put("n1", "large", large := bytes(range(256)) * 400).status == 201
        assert "not upgraded yet: n3" in str(nodes.amberio("cluster", "status"))
        assert {disk["node"] for disk in nodes.json("disk", "list") if disk["slots"] is None} == {"n3"}
        assert "n3 runs a release before 1.0.0" in str(nodes.amberio("cluster", "finalize"))
        assert "n3 runs release 0.1" in str(nodes.amberio("cluster", "finalize", at="n3"))

        nodes.json("members", "limit", "32M")  # writes the record of the membership
        nodes.restart("n2", is_previous=False, is_emptied=True)
        nodes.json("cluster", "heal")
        nodes.restart("n2", is_previous=True)
        assert nodes.get("n2", "large").body == large
        for node in ("n2", "n3"):
            nodes.restart(node, is_previous=False)
        nodes.json("cluster", "finalize")

        nodes.stop("n3")
        nodes.previous.add("n3")
        refused = subprocess.run(nodes.command("n3"), capture_output=True, text=True, timeout=60, check=False)
        assert refused.returncode == 2 and f"has format {16 if engine == 'sqlite' else 4}, " in refused.stderr
        nodes.disk("n3").rename(tmp_path / "refused")
        nodes.launch("n3")
        wait_until(lambda: "start n3 with release 1.0.0 or later" in nodes.log("n3"))
        nodes.kill("n3")
        nodes.previous.clear()
        nodes.start("n3")
        assert nodes.get("n3", "large").body == large and nodes.total("cluster_version") == 6


def test_a_finalization_that_a_rollback_has_overtaken_waits_for_that_node_and_then_completes(tmp_path: Path) -> None:
    with running(Mixed(tmp_path, 3, preset=ADMINISTERED, previous={"n2", "n3"})) as nodes:
        nodes.stop("n1")
        with closing(Sqlite(nodes.disk("n1") / DATABASE)) as engine:
            engine.commit(Batch(version=NEWEST))  # all that n1 had done when the others went back
        nodes.start("n1")
        assert "finalizing has begun" in nodes.amberio("cluster", "status").out
        assert "do not roll back, but n2 runs a release before" in nodes.amberio("cluster", "finalize").err
        assert nodes.put("n1", "kept", b"1").status == 201 and nodes.total("cluster_version", "n1") == 1
        for node in ("n2", "n3"):
            nodes.restart(node, is_previous=False)
        wait_until(lambda: nodes.total("cluster_version") == 3 * NEWEST)
        assert nodes.get("n3", "kept").body == b"1"


@pytest.mark.containers
def test_make_upgrade_test_is_accepted() -> None:
    ended = subprocess.run(["make", "upgrade-test"], cwd=ROOT, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
