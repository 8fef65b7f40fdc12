"""The table of metrics in `impl/base/metrics.py` has exactly the families that a node serves, and tests move each."""

import ast
import re
from pathlib import Path

import pytest

from impl.base import metrics
from impl.base.metrics import FAMILIES
from integration.support import presets
from integration.support.cluster import Nodes, running, wait_until
from integration.support.packages import ROOT

pytestmark = pytest.mark.deep

SECTIONS = {
    "archive": presets.DIRECTORY_ARCHIVE,
    "log": {"backend": "file", "directory": "$ROOT/log", "buckets": ["logged"]},
}
"""The configuration sections that, together with several disks, enable every component that has metrics."""


def test_a_node_serves_each_metric_of_the_table_and_no_other(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, more=SECTIONS, disk_names=("a", "b"))) as nodes:
        wait_until(lambda: b"amberio_storage_wal_segments" in nodes.scrape())  # the log tier opens in the background
        text = nodes.scrape().decode()
    served = re.findall(r"^# TYPE (\S+?)(?:_total)? (counter|gauge|histogram)$", text, re.MULTILINE)
    assert set(served) == {(family.name, family.type) for family in FAMILIES}
    assert len(served) == len(FAMILIES)


def test_some_test_sees_each_metric_move() -> None:
    sources = (file.read_text() for top in ("impl", "integration") for file in (ROOT / top).rglob("test_*.py"))
    moved = {
        ast.unparse(argument).rpartition(".")[2]
        for source in sources
        if "assert_moved(" in source
        for call in ast.walk(ast.parse(source))
        if isinstance(call, ast.Call) and getattr(call.func, "id", getattr(call.func, "attr", "")) == "assert_moved"
        for argument in call.args
    }
    names = {name for name, family in vars(metrics).items() if isinstance(family, metrics.Family)}
    assert names - moved == set(), "pass each to assert_moved (impl/tests/moved.py) in a test that makes it move"
