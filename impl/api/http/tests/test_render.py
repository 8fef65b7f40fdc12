"""No stored or imported header value can inject lines into a response."""

from hypothesis import given
from hypothesis import strategies as st

from impl.api.http.headers import STATUS_LINES, HeaderList, head_bytes, sendable

texts = st.text("a:\r\n字")


@given(st.lists(st.tuples(texts, texts), max_size=3))
def test_no_header_becomes_several_lines(headers: list[tuple[str, str]]) -> None:
    assert len(head_bytes(STATUS_LINES[200], HeaderList([*sendable(headers)])).splitlines()) <= len(headers) + 2
