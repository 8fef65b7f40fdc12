"""The right behaviour for the checker's known defects. Each test's `reason` is a heading in docs/known-issues.md."""

from pathlib import Path

import pytest

from integration.traces.recombination import write
from integration.traces.test_pieces import in_pieces
from integration.traces.tiering_traces import FOREIGN, NODES, A, TraceBuilder
from tracegen.amberio.cluster.scripting import expect

pytestmark = pytest.mark.gate


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="Continuous verification can raise a false alarm")
def test_a_foreign_object_that_was_read_before_verification_began_may_be_replaced(tmp_path: Path) -> None:
    early, late = TraceBuilder("read before"), TraceBuilder("read after")
    for trace in (early, late):
        trace.admit(FOREIGN)
        trace.ship_and_confirm(trace.write(A), FOREIGN)
    run = write(tmp_path, [(trace.path, trace.behaviour()) for trace in (early, late)])
    file = run / "traces/n1.1.ndjson"
    _start, _early_admit, *rest = file.read_text().splitlines(keepends=True)
    file.write_text("".join(rest))
    refused = in_pieces([run], NODES).refused
    expect("the refusal of the path whose trace is complete", refused.get(late.path), None)
    assert refused == {}
