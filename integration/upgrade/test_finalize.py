"""`amberio cluster finalize`, and what the status says about an upgrade, with real nodes."""

from pathlib import Path

import pytest

from impl.base import metrics
from impl.host.release import release
from impl.tests.moved import assert_moved
from integration.support.cluster import Nodes, running, wait_until
from integration.support.load import under_load
from integration.support.presets import ADMINISTERED
from integration.upgrade.mixed import Mixed
from tracegen.amberio.cluster.next_release import CURRENT, NEXT
from tracegen.amberio.cluster.upgrades import unpacked_next


@pytest.mark.deep
def test_a_cluster_is_finalized_under_load_once_all_nodes_are_up(tmp_path: Path) -> None:
    upgraded, more = dict.fromkeys(("n1", "n2", "n3"), unpacked_next()), {"initial_cluster_version": CURRENT}
    with running(Mixed(tmp_path, 3, preset=ADMINISTERED, more=more, releases=upgraded)) as nodes:
        shown = str(nodes.amberio("cluster", "status"))
        assert f"version: {CURRENT}; to end the upgrade: `amberio cluster finalize`" in shown
        nodes.kill("n3")
        refused = nodes.amberio("cluster", "finalize")
        assert refused.code == 2 and "n3 is down" in str(refused)
        nodes.start("n3")
        nodes.wait_for("healthy")
        assert nodes.json("cluster", "finalize", "--dry-run") == {"before": CURRENT, "version": NEXT}
        assert (
            nodes.total("cluster_version") == 3 * CURRENT
            and nodes.total('link_frames_total{direction="sent",kind="version"}') == 0
        )
        with under_load(nodes, ("n1", "n2", "n3")):
            assert nodes.json("cluster", "finalize") == {"before": CURRENT, "version": NEXT}
        assert nodes.total("cluster_version") == 3 * NEXT
        assert_moved(nodes.scrape(), metrics.CLUSTER_VERSION, metrics.CLUSTER_VERSION_SUPPORTED)
        assert f"has version {NEXT} already" in str(nodes.amberio("cluster", "finalize", at="n2"))
        assert "admin_finalize_upgrade" in str(nodes.json("audit", "list"))

        nodes.kill("n3")
        wait_until(lambda: nodes.json("nodes", "list")[2]["status"] == "unreachable")
        assert [each["release"] for each in nodes.json("nodes", "list")] == [release()] * 3


@pytest.mark.gate
def test_the_status_shows_the_version_http_workers_and_continuous_verification(tmp_path: Path) -> None:
    more = {"trace": {"verify_every_s": 1800}}
    with running(Nodes(tmp_path, 1, ("--workers", "2"), trace=True, preset=ADMINISTERED, more=more)) as nodes:
        wait_until(lambda: nodes.total("http_workers") == 2, timeout_s=20)
        shown = nodes.amberio("cluster", "status").out
        for line in (
            f"version: {CURRENT}\n",
            "HTTP workers: 2 on n1",
            "continuous verification on n1: no events checked yet",
        ):
            assert line in shown
