"""Comparing the origin's writes with the traces: every false condition and every unexplained invalidation is found."""

import pytest

from checker.systems.amberio import origin
from checker.systems.amberio.origin import Arrival, OriginEvent, OriginKeys

KEYS = OriginKeys("cluster/", "run/")


def contradicted(writes: list[Arrival], events: list[OriginEvent]) -> list[str]:
    return list(origin.contradictions(writes, events, keys=KEYS))


def ship(seq: int, generation: int, over: str | None = None, *, deleted: bool = False) -> OriginEvent:
    """Return a Ship event of n1 that replaces the object with the ETag `over`, or creates one if that is None."""
    condition = "absent" if over is None else "etag_is"
    return OriginEvent(
        node="n1",
        incarnation=1,
        seq=seq,
        event="Ship",
        path="run/k",
        generation=generation,
        deleted=deleted,
        condition=condition,
        condition_etag=over,
    )


def put(sent: OriginEvent, etag: str | None, **changed: object) -> Arrival:
    """Return the write that the origin receives for a Ship event, with the fields in `changed` overridden."""
    fields: dict[str, object] = {
        "key": "cluster/run/k",
        "generation": sent.generation,
        "etag": etag,
        "condition": sent.condition,
        "condition_etag": sent.condition_etag,
        "ship": sent.id,
    }
    return Arrival(**{**fields, **changed})  # type: ignore[arg-type]


def delete(etag: str) -> Arrival:
    return Arrival("cluster/run/k", None, None, condition="etag_is", condition_etag=etag, is_delete=True)


def invalidation(archived: int) -> OriginEvent:
    return OriginEvent(node="n1", incarnation=1, seq=99, event="Invalidate", path="run/k", was_archived=archived)


FIRST, SECOND, GONE, THIRD = ship(1, 1), ship(2, 2, "e1"), ship(3, 3, "e2", deleted=True), ship(4, 4)
ALL = [FIRST, SECOND, GONE, THIRD]


def test_writes_that_arrive_as_the_traces_say_are_accepted() -> None:
    refused = put(SECOND, None, is_refused=True)
    writes = [put(FIRST, "e1"), put(SECOND, "e2"), refused, delete("e2"), put(THIRD, "e4")]
    assert contradicted(writes, ALL) == []
    assert contradicted([Arrival("cluster/probe", None, None)], []) == []


@pytest.mark.parametrize(
    ("write", "expected"),
    [
        (
            put(SECOND, "e2", condition="none", condition_etag=None),
            "a write arrived with the condition none; n1.1.2 says",
        ),
        (
            put(SECOND, "e2", condition_etag="e0"),
            "a write arrived with the condition etag_is e0; n1.1.2 says etag_is e1",
        ),
        (put(SECOND, "e2", ship="n2.1.7"), "the origin was sent n2.1.7, which no trace has as a Ship of it"),
        (put(SECOND, "e2", generation=5), "the origin took generation 5 from n1.1.2, which says 2"),
        (put(SECOND, "e2", ship=""), "the origin took a write that names no Ship"),
        (delete("e1"), "a deletion arrived with the condition etag_is e1; n1.1.3 says etag_is e2"),
    ],
)
def test_a_write_that_differs_from_its_ship_event_is_refused(write: Arrival, expected: str) -> None:
    (line,) = contradicted([write], [SECOND, GONE])
    assert line.startswith(f"run/k: {expected}")


def test_a_shipped_event_needs_a_write_that_the_origin_accepted() -> None:
    done = OriginEvent(node="n1", incarnation=1, seq=9, event="Shipped", path="run/k", cause=(FIRST.id,))
    assert contradicted([put(FIRST, "e1")], [FIRST, done]) == []
    expected = ["run/k: n1.1.9 says that the origin took n1.1.1, but it has no record of that"]
    assert contradicted([], [FIRST, done]) == expected
    assert contradicted([put(FIRST, None, is_refused=True)], [FIRST, done]) == expected


def test_a_late_deletion_may_remove_a_newer_object_only_if_the_etag_matches() -> None:
    late = [put(FIRST, "e1"), put(SECOND, "e2"), put(THIRD, "e4")]
    (line,) = contradicted([*late, delete("e2")], ALL)
    assert line == "the origin went back: run/k was at generation 4, and then the deletion of generation 3 removed it"
    assert contradicted([*late[:2], put(THIRD, "e2"), delete("e2")], ALL) == []


@pytest.mark.parametrize(("original", "steps"), [("e2", 0), ("other", 1)])
def test_a_late_deletion_may_have_seen_an_object_from_before_the_cluster(original: str, steps: int) -> None:
    refused, newer = ship(2, 2, "e2"), ship(4, 4, original)
    writes = [put(refused, None, is_refused=True), put(newer, "e2"), delete("e2")]
    assert len(contradicted(writes, [refused, GONE, newer])) == steps


def test_an_invalidation_is_explained_by_a_late_older_write_or_a_newer_deletion_and_by_nothing_else() -> None:
    held = [put(FIRST, "e1"), put(SECOND, "e2")]
    assert contradicted([*held, put(FIRST, "e1")], [*ALL, invalidation(2)]) == []
    assert contradicted([*held, delete("e2")], [*ALL, invalidation(2)]) == []
    (line,) = contradicted(held, [*ALL, invalidation(2)])
    assert line.startswith("n1.1.99 invalidates generation 2 of run/k")
    # where there is no object, a deletion counts as held until a late write arrives
    looked = OriginEvent(node="n1", incarnation=1, seq=5, event="Probe", path="run/k", generation=3, deleted=True)
    assert contradicted([put(FIRST, "e1")], [FIRST, looked, invalidation(3)]) == []
    assert contradicted([], [looked, invalidation(3)]) != []
