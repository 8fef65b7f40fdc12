"""Tests that a node's own rewrite of the null version is accepted only if its trace shows the same body."""

from types import SimpleNamespace
from typing import Any

import pytest

from checker.systems.amberio.model import check_operations
from checker.systems.amberio.rewrites import rewrites
from checker.tests.systems.amberio.test_versions import PATH, get, put

WRITTEN = put("a", 0, 10, 1, versioned=False, version=0)
VERSIONED = put("b", 100, 110, 3)
HISTORY = [WRITTEN, VERSIONED, get("c", 200, 3, "b", 3)]


def proposed(generation: int, write_id: str, **fields: Any) -> Any:
    usual = {"operation": "put", "outcome": "applied", "versioned": False, "etag": "e", "size_bytes": 9}
    condition = {"condition": "generation_is", "condition_generation": generation - 1}
    return SimpleNamespace(generation=generation, write_id=write_id, **{**usual, **condition, **fields})


def anomalies(brought_back: Any) -> list[str]:
    """Return the names of the rules that HISTORY breaks if a node proposed `brought_back` as generation 2."""
    proposals = {(PATH, 1): proposed(1, "a", condition="none"), (PATH, 2): brought_back, (PATH, 3): proposed(3, "b")}
    served: Any = SimpleNamespace(proposals=proposals)
    return [anomaly.name for anomaly in check_operations([*HISTORY, *rewrites(served, HISTORY)])]


def test_a_node_may_write_the_null_version_again() -> None:
    assert anomalies(proposed(2, "its own")) == []


@pytest.mark.parametrize(
    "differs",
    [
        {"etag": "another"},
        {"size_bytes": 8},
        {"condition": "none"},
        {"condition_generation": 0},
        {"versioned": True},
        {"outcome": "refused"},
        {"operation": "delete"},
        {"write_id": "a"},
    ],
)
def test_any_other_generation_that_no_client_wrote_is_refused(differs: dict[str, Any]) -> None:
    assert anomalies(proposed(2, **{"write_id": "its own", **differs})) == ["written-once"]
