"""A rolling upgrade of real nodes, from this release to a made-up next one."""

import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from impl.storage.engine import Batch
from impl.storage.layout import DATABASE
from impl.storage.sqlite.engine import Sqlite
from integration.support.cluster import running, wait_until
from integration.support.packages import ROOT
from integration.support.presets import ADMINISTERED
from integration.upgrade.mixed import Mixed
from tracegen.amberio.cluster.next_release import CURRENT, FORMATS, NEXT, as_next_release
from tracegen.amberio.cluster.upgrades import unpacked_next

pytestmark = pytest.mark.deep


@pytest.mark.parametrize(("engine", "disks"), [("sqlite", ("a", "b")), ("files", ("",))])
def test_a_node_can_go_back_until_finalize_and_is_refused_afterwards(
    engine: str, disks: tuple[str, ...], tmp_path: Path
) -> None:
    upgraded = dict.fromkeys(("n1", "n2"), unpacked_next())
    more = {"storage": {"engine": engine}, "initial_cluster_version": CURRENT}
    with running(Mixed(tmp_path, 3, preset=ADMINISTERED, more=more, disk_names=disks, releases=upgraded)) as nodes:
        assert nodes.total("cluster_version") == 3 * CURRENT
        assert nodes.put("n1", "large", large := bytes(range(256)) * 400).status == 201
        assert "not upgraded yet: n3" in str(nodes.amberio("cluster", "status"))
        assert f"n3 runs a release before {FORMATS.release}" in str(nodes.amberio("cluster", "finalize"))

        nodes.json("members", "limit", "32M")  # writes the record of the membership
        nodes.restart("n2", unpacked_next(), is_emptied=True)
        nodes.json("cluster", "heal")
        nodes.restart("n2", None)
        assert nodes.get("n2", "large").body == large
        for node in ("n2", "n3"):
            nodes.restart(node, unpacked_next())
        nodes.json("cluster", "finalize")

        nodes.stop("n3")
        del nodes.releases["n3"]
        refused = subprocess.run(nodes.command("n3"), capture_output=True, text=True, timeout=60, check=False)
        number = FORMATS.sqlite_format if engine == "sqlite" else FORMATS.keyvalue_format
        assert refused.returncode == 2 and f"has format {number}, " in refused.stderr
        nodes.disk("n3").rename(tmp_path / "refused")
        nodes.launch("n3")
        wait_until(lambda: f"start n3 with release {FORMATS.release} or later" in nodes.log("n3"))
        nodes.kill("n3")
        nodes.releases["n3"] = unpacked_next()
        nodes.start("n3")
        assert nodes.get("n3", "large").body == large and nodes.total("cluster_version") == 3 * NEXT


def test_a_finalization_that_a_rollback_has_overtaken_waits_for_that_node_and_then_completes(tmp_path: Path) -> None:
    more = {"initial_cluster_version": CURRENT}
    with running(Mixed(tmp_path, 3, preset=ADMINISTERED, more=more, releases={"n1": unpacked_next()})) as nodes:
        nodes.stop("n1")
        with as_next_release(), closing(Sqlite(nodes.disk("n1") / DATABASE)) as engine:
            engine.commit(Batch(version=NEXT))  # all that n1 had done when the others went back
        nodes.start("n1")
        assert "finalizing has begun" in nodes.amberio("cluster", "status").out
        assert "do not roll back, but n2 runs a release before" in nodes.amberio("cluster", "finalize").err
        assert nodes.put("n1", "kept", b"1").status == 201 and nodes.total("cluster_version", "n1") == CURRENT
        for node in ("n2", "n3"):
            nodes.restart(node, unpacked_next())
        wait_until(lambda: nodes.total("cluster_version") == 3 * NEXT)
        assert nodes.get("n3", "kept").body == b"1"


@pytest.mark.containers
def test_make_upgrade_test_is_accepted() -> None:
    ended = subprocess.run(["make", "upgrade-test"], cwd=ROOT, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
