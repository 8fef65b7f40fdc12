"""A checkpoint is continued only by traces that have no gap after it."""

import pytest

from impl.services.admin.continuous import Kept, Position, Progress, Scope, why_discontinued
from impl.tracing.segments import Segment

SCOPE = Scope(0.01)
PROGRESS = Progress(SCOPE, {"n1": Position(2, 100)})


def kept(*spans: tuple[int, int, int], scope: Scope = SCOPE) -> dict[str, Kept]:
    return {"n1": Kept(scope, [Segment(*span, name=f"n1.{span[0]}.ndjson") for span in spans])}


@pytest.mark.parametrize(
    "found",
    [kept((2, 100, 100)), kept((1, 5, 9), (2, 0, 50), (2, 50, 150)), kept((2, 50, 100), (3, 0, 10), (3, 10, 20))],
)
def test_traces_continue_it_across_segments_and_restarts(found: dict[str, Kept]) -> None:
    assert why_discontinued(PROGRESS, found) == ""


@pytest.mark.parametrize(
    "found",
    [
        pytest.param(kept((2, 101, 200)), id="its beginning was deleted"),
        pytest.param(kept((3, 0, 200)), id="the rest of an incarnation was deleted"),
        pytest.param(kept((2, 0, 99), (3, 0, 10)), id="a power cut took what was checked"),
        pytest.param(kept((2, 0, 100), (2, 120, 130)), id="a power cut took the end of a segment"),
        pytest.param(kept((2, 0, 100), (4, 0, 10)), id="an incarnation has no trace"),
        pytest.param(kept((2, 0, 100), scope=Scope(0.02)), id="another share"),
        pytest.param(kept((2, 0, 100), scope=Scope(0.01, epoch=2)), id="another epoch"),
        pytest.param(kept((2, 0, 100)) | {"n2": Kept(SCOPE, [])}, id="another node"),
    ],
)
def test_other_traces_do_not(found: dict[str, Kept]) -> None:
    assert why_discontinued(PROGRESS, found)
