"""The check of lists against the pages in a node's trace, with many lists at once."""

from types import SimpleNamespace
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from checker.systems.amberio import pages
from checker.systems.amberio.operations import ObjectOperation
from checker.systems.amberio.traced import Item, Page

PATHS = [f"p/{letter}" for letter in "abcde"]


def pages_of(limit: int) -> list[Page]:
    """Return all pages of a list of PATHS, with up to `limit` paths on each."""
    starts = range(0, len(PATHS), limit)
    return [
        Page(
            "p/",
            PATHS[start - 1] if start else None,
            PATHS[start + limit - 1] if start + limit < len(PATHS) else None,
            tuple(Item(path, 1, path, False, (1,)) for path in PATHS[start : start + limit]),
        )
        for start in starts
    ]


def listed(number: int) -> ObjectOperation:
    return ObjectOperation(
        client=f"c{number}",
        op=1,
        kind="list",
        path="p/",
        node="n1",
        invoke_us=number,
        return_us=100,
        outcome="ok",
        paths=[(path, 1) for path in PATHS],
    )


@given(st.lists(st.integers(1, 5), min_size=1, max_size=6), st.data())
def test_interleaved_lists_are_matched_to_their_pages_for_any_page_size(limits: list[int], data: st.DataObject) -> None:
    lists = [listed(number) for number in range(len(limits))]
    waiting = {operation.id: pages_of(limit) for operation, limit in zip(lists, limits, strict=True)}
    traced: list[tuple[int, Page]] = []
    places: dict[str, list[int]] = {operation.id: [] for operation in lists}
    while any(waiting.values()):
        whose = data.draw(st.sampled_from([each for each, left in waiting.items() if left]))
        places[whose].append(len(traced))
        traced.append((len(traced), waiting[whose].pop(0)))
    proposals = {
        (path, 1): SimpleNamespace(generation=1, etag=path, deleted=False, versions=(1,), path=path, write_id=None)
        for path in PATHS
    }
    served: Any = SimpleNamespace(pages={("n1", ""): traced}, proposals=proposals)

    slack = {each: (data.draw(st.integers(0, 9)), data.draw(st.integers(0, 9))) for each in places}

    def spans(operation: ObjectOperation) -> tuple[int, int]:
        """Return trace positions that enclose a list's pages loosely, as the checker lacks the exact ones."""
        own, (before, after) = places.get(operation.id, [0, len(traced)]), slack.get(operation.id, (0, 0))
        return own[0] - 1 - before, own[-1] + 1 + after

    assert list(pages.check(served, lists, spans, set())) == []
    assert len(list(pages.check(served, [*lists, listed(9)], spans, set()))) == 1, (
        "each list has a last page of its own"
    )
