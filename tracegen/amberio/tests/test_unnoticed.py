"""If a minority hangs, clients of the other nodes do not notice; if they do, the run reports it."""

from pathlib import Path

import pytest

from checker.history import Fault
from checker.systems.amberio.operations import ObjectOperation
from tracegen.amberio.cluster.audits import noticed
from tracegen.amberio.scenarios.generator.extensions import HANGING_EVERY, hanging
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.simulator import simulate
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.gate

SECOND_US = 1_000_000


def put(node: str, takes_s: float | None, status: int = 201, tried: tuple[str, ...] = ()) -> ObjectOperation:
    """Return a put that begins at second 2 and lasts `takes_s`. None means that it gets no response."""
    return ObjectOperation(
        client="c",
        op=1,
        kind="put",
        path="p",
        node=node,
        invoke_us=2 * SECOND_US,
        return_us=None if takes_s is None else int((2 + takes_s) * SECOND_US),
        outcome="unknown" if takes_s is None else "ok" if status < 300 else "failed",
        status=status,
        tried=tried,
    )


def test_an_operation_at_a_healthy_node_must_neither_fail_nor_take_long() -> None:
    pause = Fault(
        name="pause",
        kind="pause",
        nodes=("n1",),
        links=(),
        start_us=0,
        end_us=9 * SECOND_US,
        took_effect=True,
        detail="",
    )
    well = [put("n2", 1.0), put("n2", 0.1, 412), put("n1", None), put("n2", 8.0, tried=("n1", "n2"))]
    assert noticed(well, [pause], 2.0) == []
    for bad, expected in ((put("n2", 3.0), "took 3.0 s"), (put("n2", 0.1, 503), "failed"), (put("n2", None), "failed")):
        [line] = noticed([*well, bad], [pause], 2.0)
        assert expected in line


def test_a_fault_does_not_excuse_an_operation_that_ended_before_it() -> None:
    pause = Fault(name="pause", kind="pause", nodes=("n1",), start_us=6 * SECOND_US, end_us=9 * SECOND_US)
    assert noticed([put("n1", 3.0)], [pause], 2.0)
    assert not noticed([put("n1", 5.0), put("n1", None)], [pause], 2.0)


@pytest.mark.deep
def test_clients_notice_no_replica_that_hangs_unless_an_upload_waits_for_it(tmp_path: Path) -> None:
    seed = HANGING_EVERY - 1
    assert simulate(hanging(seed), seed, RunPaths(tmp_path / "baseline")).problems == []
    found = run_case(Case(seed, "cluster:hangs"), tmp_path, ["part-waits-for-all"])
    assert found.by == ("run",) and "which no fault had hit" in found.headline
