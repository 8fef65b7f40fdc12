"""Heads that hold only some of their versions: TLC checks each proposal against all of them."""

from pathlib import Path
from typing import Any, Final

import pytest

from checker.tests.access import event_of, refusals_of
from checker.verify import Options, verify
from integration.traces.recombination import Behaviour, write
from integration.traces.tiering_traces import TraceBuilder

pytestmark = pytest.mark.gate

Step = dict[str, Any]
EPOCH: Final = 10**12


def step(operation: str, *held: int, **fields: Any) -> Step:
    """Return a step after which the head holds the version ids `held`. Each version's ETag is its id."""
    usual = {"outcome": "unchanged" if operation == "read" else "applied", "versioned": operation == "put"}
    head = {"versions": list(held), "etag": str(held[-1]) if held else None, "deleted": not held}
    return {"operation": operation} | usual | head | fields


RELEASED: Final = [step("put", 1), step("put", 1, 2), step("put", 1, 2, 3), step("read", 3)]
IMPORTED: Final = [step("put", 70, imports=True)]
VALID: Final = {
    "loads": [*RELEASED, step("amend", 1, 3, version=1), step("delete", 1, 2, version=3)],
    "a delete of a released version": [*RELEASED, step("delete", 3, version=2), step("delete", 1, version=3)],
    "ids after a recovery": [*IMPORTED, step("put", 70, EPOCH + 2, id_base=EPOCH), step("read", EPOCH + 2)],
    "ids that no version has": [
        *RELEASED,
        *(step("delete", 3, version=wild, outcome="unchanged") for wild in (EPOCH - 1, 10**18 - 1)),
        step("put", 3, condition="generation_is", condition_generation=2**63, outcome="refused"),
    ],
    "versions from the origin": [*IMPORTED, step("amend", 5, 70, version=5), step("delete", 5, 9, version=70)],
}
FALSE: Final = {
    "the wrong predecessor": [*RELEASED, step("delete", 1, version=3)],
    "no predecessor": [*RELEASED, step("delete", version=3)],
    "a predecessor with another etag": [*RELEASED, step("delete", 2, version=3, etag="1")],
    "a released version that is missed": [*RELEASED, step("delete", 3, version=1, outcome="unchanged")],
    "a deleted version that is loaded": [*RELEASED, step("delete", 3, version=1), step("amend", 1, 2, 3, version=2)],
    "a delete that cuts a large id short": [*RELEASED, step("delete", 2, version=EPOCH**2 + 3)],
    "loads out of order": [*RELEASED, step("amend", 2, 1, 3, version=1)],
    "a release of the current version": [*RELEASED[:2], step("read", 1, etag="2")],
    "a write that drops a version": [*RELEASED[:2], step("put", 2, 3)],
    "an id without its base": [*IMPORTED, step("put", 70, 2, id_base=EPOCH)],
    "an import over versions": [*RELEASED, *IMPORTED],
    "a deleted version from the origin": [*IMPORTED, step("delete", 70, version=9), step("delete", 9, version=70)],
}


def behaviour(name: str, steps: list[Step]) -> Behaviour:
    trace = TraceBuilder(name)
    for each in steps:
        trace.change(**each)
    return trace.behaviour()


@pytest.mark.deep
def test_a_proposal_is_refused_unless_it_follows_from_all_versions_of_its_path(tmp_path: Path) -> None:
    traces = {name: behaviour(name, steps) for name, steps in (VALID | FALSE).items()}
    run = write(tmp_path / "run", list(traces.items()))
    last = {name: traces[name].entries[traces[name].of("Propose")[-1]].id for name in FALSE}
    verdict = verify(run, Options())
    assert (verdict.reasons, {each.key: event_of(each).id for each in refusals_of(verdict)}) == ([], last)
