"""Multipart uploads: whatever else is sent, the named parts make up the body."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tracegen.amberio.load.workload.s3 import cut

pytestmark = pytest.mark.gate


@given(st.binary(max_size=200), st.integers(1, 8), st.text(max_size=5))
def test_the_last_bytes_of_each_named_part_make_the_body(body: bytes, count: int, name: str) -> None:
    parts = cut(body, count, name)
    stored = dict(parts.sent)
    assert b"".join(stored[number] for number in parts.named) == body
    assert list(parts.named) == sorted(set(parts.named)) and 1 <= len(parts.named) <= count
    assert parts == cut(body, count, name)
