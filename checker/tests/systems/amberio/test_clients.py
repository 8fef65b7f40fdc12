"""Tests that each client's operations in a history are complete, unique and self-consistent."""

import msgspec
import pytest

from checker.systems.amberio import clients
from checker.systems.amberio.operations import ObjectOperation

READ = ObjectOperation(
    client="c", op=1, kind="get", path="k", invoke_us=10, return_us=20, outcome="ok", status=200, generation=1, after=0
)
SECOND = msgspec.structs.replace(READ, op=2, invoke_us=20, return_us=30, after=1)
THIRD = msgspec.structs.replace(READ, op=5, invoke_us=31, return_us=40, after=2)


def test_sequential_operations_of_a_client_are_accepted() -> None:
    assert clients.check([READ, SECOND, THIRD]) == []


@pytest.mark.parametrize(
    "lines",
    [
        [SECOND, THIRD],
        [READ, THIRD],
        [READ, READ, SECOND],
        [SECOND, READ],
        [READ, msgspec.structs.replace(SECOND, invoke_us=19)],
        [msgspec.structs.replace(READ, deleted=True, generation=0)],
        [msgspec.structs.replace(READ, kind="put", write_id="w", outcome="failed")],
    ],
    ids=["first missing", "missing", "twice", "swapped", "too early", "nothing deleted", "failed with 200"],
)
def test_lines_that_one_client_cannot_have_written_are_refused(lines: list[ObjectOperation]) -> None:
    assert clients.check(lines)


@pytest.mark.parametrize("shown", [True, False])
@pytest.mark.parametrize(
    ("condition", "holds"), [("etag_is", True), ("etag_is_not", False), ("exists", True), ("absent", False)]
)
def test_a_conditional_read_returns_the_object_exactly_if_its_condition_holds(
    condition: str, holds: bool, shown: bool
) -> None:
    read = msgspec.structs.replace(
        READ, deleted=False, etag="e", condition=condition, condition_etag="e", sha256="s" if shown else None
    )
    assert (clients.check([read]) == []) == (holds == shown)
