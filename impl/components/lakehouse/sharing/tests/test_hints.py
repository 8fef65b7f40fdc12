"""Hints may skip files, but never one with a row that the client wants."""

import json
import operator
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from impl.components.lakehouse.sharing.hints import may_match, predicate_of

COMPARISONS = {"=": operator.eq, "<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
NUMBERS = st.lists(st.integers(-3, 12), min_size=2, max_size=4)
TEXTS = st.lists(st.text("ab", max_size=3), min_size=2, max_size=4)


@given(NUMBERS | TEXTS, st.sampled_from(sorted(COMPARISONS)))
def test_a_file_with_a_matching_row_is_kept_even_if_its_bounds_are_cut_short(values: list[Any], sign: str) -> None:
    wanted, *rows = values
    kind, kept = ("string", [row[:1] for row in rows]) if isinstance(wanted, str) else ("long", rows)
    file = {"partitionValues": {}, "stats": json.dumps({"minValues": {"c": min(kept)}, "maxValues": {"c": max(kept)}})}
    is_kept = may_match(predicate_of('{"op": "unknown"}', [f"c {sign} {wanted!r}"]), file, {"c": kind})
    matches = any(COMPARISONS[sign](row, wanted) for row in rows)
    assert is_kept == matches if kind == "long" and sign != "=" else is_kept >= matches
