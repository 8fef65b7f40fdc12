"""Checks of an origin: differences from what clients can read, steps back, and early acknowledgements."""

import pytest

from checker.operations import Outcome
from checker.systems.amberio.operations import ObjectOperation, OperationKind
from checker.systems.amberio.origin import OriginKeys
from tracegen.amberio.load.origin_audit import Current, Past, acknowledged_too_early, compare
from tracegen.amberio.scenarios.scenario import ModeRule, OriginShape
from tracegen.core.cluster import OriginChange, OriginEntry

KEYS = OriginKeys("cluster/", "run/")
SHAPE = OriginShape("s3", "write_through", (ModeRule("run/none/", "none"), ModeRule("run/back/", "write_back")))
LIVE = {"run/k": Current(3, "abc", 10)}


def test_an_origin_that_holds_what_clients_may_read_has_no_difference() -> None:
    current = LIVE | {"run/gone": Current(2, None), "run/none/x": Current(5, "xyz", 1)}
    assert compare(current, {"cluster/run/k": OriginEntry(10, "abc", 3)}, SHAPE, KEYS) == []
    # a change that leaves the bytes the same need not be shipped
    assert compare(LIVE, {"cluster/run/k": OriginEntry(10, "abc", 2)}, SHAPE, KEYS) == []


@pytest.mark.parametrize(
    ("current", "held", "expected"),
    [
        (LIVE, {}, "run/k is at generation 3, and the origin does not hold it"),
        (
            LIVE,
            {"run/k": OriginEntry(10, "other", 3)},
            "run/k is at generation 3 with 10 bytes, and the origin holds other",
        ),
        (
            LIVE,
            {"run/k": OriginEntry(9, "abc", 3)},
            "run/k is at generation 3 with 10 bytes, and the origin holds other",
        ),
        (LIVE, {"run/k": OriginEntry(10, "abc", 4)}, "run/k is at generation 3, and the origin is ahead: 4"),
        (LIVE, {"run/k": OriginEntry(10, "abc", None)}, "run/k is in the origin without its generation"),
        (
            {"run/k": Current(4, None)},
            {"run/k": OriginEntry(10, "abc", 3)},
            "run/k was deleted as generation 4, and the origin",
        ),
        (
            {"run/none/x": Current(1, "abc", 10)},
            {"run/none/x": OriginEntry(10, "abc", 1)},
            "run/none/x has mode none, and the",
        ),
        (
            {},
            {"run/ghost": OriginEntry(1, "abc", 1)},
            "the origin holds cluster/run/ghost: clients find nothing there, nor that it was deleted",
        ),
        ({}, {"elsewhere": OriginEntry(1, "abc", 1)}, "the origin holds cluster/elsewhere: no node has such a key"),
    ],
)
def test_each_difference_is_reported(current: dict[str, Current], held: dict[str, OriginEntry], expected: str) -> None:
    (line,) = compare(current, {KEYS.prefix + path: each for path, each in held.items()}, SHAPE, KEYS)
    assert line.startswith(expected)


def past(*changes: tuple[float, str, int | None]) -> Past:
    """Return an origin's history from tuples of time in seconds, path, and generation (None for a deletion)."""
    arrived = (
        OriginChange(100.0 + at_s, KEYS.prefix + path, number, f"e{number}" if number else None)
        for at_s, path, number in changes
    )
    return Past(arrived, KEYS.prefix, 100.0)


def test_generations_that_never_decrease_are_not_a_regression() -> None:
    assert (
        past((1, "run/k", 1), (2, "run/k", 1), (3, "run/k", 5), (4, "run/k", None), (5, "run/k", 7)).steps_back() == []
    )


def test_an_older_generation_is_a_regression_unless_it_follows_a_deletion() -> None:
    over = "the origin went back: run/k was at generation 3, and then at 2"
    assert past((1, "run/k", 3), (2, "run/k", 2)).steps_back() == [over]
    assert past((1, "run/k", 3), (2, "run/k", None), (3, "run/k", 2)).steps_back() == []


def test_a_late_write_may_replace_a_newer_object_that_repeats_an_earlier_etag() -> None:
    def changes(*etags: tuple[int, str]) -> Past:
        return Past((OriginChange(at, "run/k", number, etag) for at, (number, etag) in enumerate(etags)), "", 0.0)

    assert changes((1, "empty"), (3, "empty"), (2, "two")).steps_back() == []
    assert changes((1, "one"), (3, "empty"), (2, "two")).steps_back() != []


@pytest.mark.parametrize(("original", "steps"), [("empty", 0), ("other", 1)])
def test_a_repeated_etag_may_belong_to_an_object_from_before_the_cluster(original: str, steps: int) -> None:
    changes = [
        OriginChange(0, "run/k", 2, None, "etag_is", "empty", is_refused=True),
        OriginChange(1, "run/k", 3, "empty", "etag_is", original),
        OriginChange(2, "run/k", 2, "two", "etag_is", "empty"),
    ]
    assert len(Past(changes, "", 0.0).steps_back()) == steps


def op(
    kind: OperationKind, invoke_s: float, return_s: float | None, generation: int, path: str = "run/k"
) -> ObjectOperation:
    outcome: Outcome = "unknown" if return_s is None else "ok"
    return ObjectOperation(
        client="n1-0",
        op=1,
        kind=kind,
        path=path,
        node="n1",
        invoke_us=int(invoke_s * 1e6),
        return_us=None if return_s is None else int(return_s * 1e6),
        outcome=outcome,
        generation=generation,
        deleted=kind in ("delete", "mark"),
    )


def early(operations: list[ObjectOperation], *changes: tuple[float, str, int | None]) -> list[str]:
    return acknowledged_too_early(operations, past(*changes), SHAPE)


def test_a_write_that_the_origin_has_when_it_is_acknowledged_is_not_early() -> None:
    assert early([op("put", 1, 2, 3)], (1.5, "run/k", 3)) == []
    assert early([op("put", 1, 2, 3)], (1.5, "run/k", 4)) == []  # overtaken by a newer write
    assert early([op("put", 1, 2, 3)], (1.4, "run/k", 3), (1.5, "run/k", None)) == []


def test_a_write_acknowledged_before_the_origin_has_it_is_early() -> None:
    (line,) = early([op("put", 1, 2, 3)], (0.5, "run/k", 2), (2.5, "run/k", 3))
    assert line == "n1-0/1 learned at 2.000 s that run/k is at generation 3, and the origin had only had 2"
    assert early([op("put", 1, 2, 3)])
    assert not early([op("put", 1, 2, 3, "run/back/k"), op("put", 1, 2, 3, "run/none/k"), op("put", 1, None, 3)])


def test_a_write_that_a_deletion_overtakes_need_never_have_been_in_the_origin() -> None:
    put = op("put", 1, 2, 3)
    assert early([put, op("delete", 1.2, 1.8, 4)]) == []
    assert early([put, op("delete", 0.1, None, 4)]) == []  # it may take effect at any time
    assert early([put, op("delete", 0.1, 0.9, 2)]) != []
    assert early([put, op("delete", 2.1, 2.9, 4)]) != []


def test_an_acknowledged_deletion_has_left_nothing_older_in_the_origin() -> None:
    deletion = op("delete", 1, 2, 4)
    assert early([deletion], (0.5, "run/k", 3), (1.5, "run/k", None)) == []
    assert early([deletion], (0.5, "run/k", 3), (1.5, "run/k", None), (1.6, "run/k", 5)) == []
    assert early([deletion]) == []
    # a late write restores an older object for a while
    assert early([deletion], (0.5, "run/k", 3), (1.5, "run/k", None), (1.6, "run/k", 2)) == []
    (line,) = early([deletion], (0.5, "run/k", 3), (2.5, "run/k", None))
    assert line == "n1-0/1 learned at 2.000 s that run/k is deleted as generation 4, and the origin still held 3"
    assert early([deletion], (0.5, "run/k", 2), (1.5, "run/k", 3))
    # if two are answered with the same generation, one of them wrote nothing
    assert early([deletion, op("delete", 1, 2.7, 4)], (0.5, "run/k", 3), (2.5, "run/k", None)) == []
