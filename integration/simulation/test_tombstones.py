"""The trace of a collection shows that the other replicas reported after the tombstone was proposed."""

import json
from pathlib import Path

import pytest

from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.table import TARGETS
from tracegen.core.run_paths import RunPaths


@pytest.mark.deep
def test_the_collectors_own_report_is_the_cause_of_the_others(tmp_path: Path) -> None:
    assert TARGETS["cluster"].simulate(Case(1, scenario="deleted-again"), RunPaths(tmp_path)).found == ()
    lines = (json.loads(line) for file in tmp_path.glob("traces/*.ndjson") for line in file.read_text().splitlines())
    events = {"{node}.{incarnation}.{seq}".format_map(each): each for each in lines}
    collections = [each for each in events.values() if each["event"] == "Collect"]
    assert collections
    for collect in collections:
        [own] = [name for name in collect["cause"] if events[name]["node"] == collect["node"]]
        assert [events[name]["cause"] for name in collect["cause"] if name != own] == [[own], [own]]
