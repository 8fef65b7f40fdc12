"""The head of an answer has the lines that the server means, whatever was stored or imported."""

from hypothesis import given
from hypothesis import strategies as st

from impl.api.http.render import head_bytes

texts = st.text("a:\r\n字")


@given(st.lists(st.tuples(texts, texts), max_size=3))
def test_no_header_becomes_several_lines(headers: list[tuple[str, str]]) -> None:
    assert len(head_bytes(200, headers, None, "", "id", None).splitlines()) <= len(headers) + 3
