"""A node may begin a new disk generation only if a fault has taken its disk."""

from pathlib import Path

import pytest

from checker.history import Fault
from tracegen.amberio.cluster.audits import TAKES_DISKS, discarded


def injection(nemesis: str, node: str) -> Fault:
    return Fault(
        name=nemesis, kind=nemesis, nodes=(node,), links=(), start_us=0, end_us=1, detail="seen", took_effect=True
    )


@pytest.mark.parametrize("nemesis", ["kill", "disk_full", *sorted(TAKES_DISKS)])
def test_a_node_may_discard_a_disk_only_after_a_fault_that_destroys_it(nemesis: str, tmp_path: Path) -> None:
    (tmp_path / "n1.1.ndjson").write_text('{"event":"Start"}\n')
    (tmp_path / "n2.7.ndjson").write_text('{"event":"Start"}\n{"event":"Lose","slots":null}\n')
    assert len(discarded(tmp_path, [injection(nemesis, "n2")])) == (nemesis not in TAKES_DISKS)
    assert len(discarded(tmp_path, [injection(nemesis, "n1")])) == 1
    assert len(discarded(tmp_path, [injection(nemesis, "n2")], "memory")) == (nemesis == "disk_full")
