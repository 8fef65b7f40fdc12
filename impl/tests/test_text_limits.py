"""The limits on texts refuse exactly what they state, and nothing gets around them."""

import ast
import json
import sys
import unicodedata
from typing import Annotated, Any, NamedTuple

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.base.model import PATH_BYTES_MAX, PathError, normalise_path
from impl.base.text_limits import NON_ASCII_CHARS_MAX, STORED, TEXT_CHARS_MAX, check_nesting, check_texts, split_url
from impl.tests.test_structure import sources

QUADRATIC = {"urlsplit", "urlparse", "urljoin", "urldefrag", "normalize"}
"""The functions of `urllib.parse` and `unicodedata` that normalise Unicode."""
TRICKY = st.text('"\\[]{}é', max_size=5)


def test_only_the_limited_functions_call_those_that_take_quadratic_time() -> None:
    def names(source: str) -> set[str]:
        return {getattr(node, "attr", getattr(node, "name", "")) for node in ast.walk(ast.parse(source))}

    users = [
        file for file, text in sources().items() if any(each in text for each in QUADRATIC) and names(text) & QUADRATIC
    ]
    assert users == ["base/text_limits.py"], "use split_url or nfc"


@pytest.mark.parametrize("start", ["http://", "http:/\t/", "http://host/"])
def test_a_url_is_refused_past_the_limit_on_characters_outside_ascii(start: str) -> None:
    assert split_url(start + "é" * NON_ASCII_CHARS_MAX).scheme == "http"
    with pytest.raises(ValueError, match="outside ASCII"):
        split_url(start + "é" * (NON_ASCII_CHARS_MAX + 1))


def test_a_path_is_refused_before_it_is_normalised_only_if_its_normal_form_is_too_long() -> None:
    composed = (each for each in map(chr, range(sys.maxunicode + 1)) if unicodedata.decomposition(each))
    chars_per_byte = max(len(unicodedata.normalize("NFD", each)) / len(each.encode()) for each in composed)
    assert chars_per_byte * PATH_BYTES_MAX <= NON_ASCII_CHARS_MAX
    with pytest.raises(PathError, match="outside ASCII"):
        normalise_path("\u0315\u0300" * NON_ASCII_CHARS_MAX)


def depth(value: object) -> int:
    if isinstance(value, dict | list):
        return 1 + max(map(depth, value.values() if isinstance(value, dict) else value), default=0)
    return 0


@given(st.lists(st.recursive(TRICKY, lambda inner: st.lists(inner) | st.dictionaries(TRICKY, inner), max_leaves=10)))
def test_nesting_is_counted_exactly_whatever_the_strings_contain(value: object) -> None:
    document = json.dumps(value, ensure_ascii=False).encode()
    check_nesting(document, depth(value))
    with pytest.raises(ValueError, match="nested too deeply"):
        check_nesting(document, depth(value) - 1)


class Pair(NamedTuple):
    text: str


class Body(msgspec.Struct, rename="kebab"):
    some_text: str | None


@pytest.mark.parametrize(
    ("kind", "document", "is_limited"),
    [
        (Body, '{"some-text": "%s"}', True),
        (dict[str, int], '{"%s": 1}', True),
        (dict[str, list[Body]], '{"a": [{"some-text": "%s"}]}', True),
        (tuple[int, Pair], '[1, ["%s"]]', True),
        (Body, '{"ignored": "%s"}', False),
        (dict[str, Any], '{"a": "%s"}', False),
        (bytes, '"%s"', False),
        (Annotated[list[str], STORED], '["%s"]', False),
    ],
)
def test_a_text_is_limited_wherever_a_string_is_declared(kind: object, document: str, is_limited: bool) -> None:
    check_texts(json.loads(document % ("a" * TEXT_CHARS_MAX)), kind)
    longer = json.loads(document % ("a" * (TEXT_CHARS_MAX + 1)))
    if is_limited:
        with pytest.raises(ValueError, match=f"at most {TEXT_CHARS_MAX}"):
            check_texts(longer, kind)
    else:
        check_texts(longer, kind)
