"""A form is read as it was sent, in whatever pieces it arrives; urllib3 writes the forms."""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from urllib3.fields import RequestField
from urllib3.filepost import encode_multipart_formdata

from impl.api.s3.wire.forms import FIELDS_BYTES_MAX, Form, FormReader
from impl.base.s3_errors import (
    IncorrectNumberOfFilesInPostRequest,
    InvalidArgument,
    MalformedPOSTRequest,
    MaxPostPreDataLengthExceeded,
    RequestIsNotMultiPartContent,
    S3Error,
    UserKeyMustBeSpecified,
)

BOUNDARY = "BOUNDARY"
TYPE = f"multipart/form-data; boundary={BOUNDARY}".encode()

Fields = dict[str, str]


def body(
    fields: Mapping[str, str], file: bytes | None, file_name: str = "", after: Mapping[str, str] | None = None
) -> bytes:
    parts: list[Any] = list(fields.items())
    if file is not None:
        part = RequestField("file", file, filename=file_name)
        part.make_multipart(content_type="text/plain")
        parts.append(part)
    return encode_multipart_formdata([*parts, *(after or {}).items()], BOUNDARY)[0]


def read(raw: bytes, cuts: Sequence[int] = ()) -> tuple[Form, bytes]:
    reader = FormReader(TYPE)
    places = sorted({0, len(raw), *(cut % (len(raw) + 1) for cut in cuts)})
    pieces: list[bytes] = []
    for start, end in pairwise(places):
        pieces += reader.feed(raw[start:end])
        assert reader.form is not None or not pieces
    reader.finish()
    assert reader.form is not None
    return reader.form, b"".join(pieces)


names = st.from_regex(r"x-amz-meta-[a-z0-9]{1,8}", fullmatch=True)
values = st.text(st.characters(codec="utf-8"), max_size=12)
nearly = st.sampled_from([b"\r\n--BOUNDAR", b"--BOUNDARY", b"\r\n", b"\r", b"\n--", b"-", b"Y"])
files = (
    st.lists(nearly | st.binary(max_size=6), max_size=8)
    .map(b"".join)
    .filter(lambda file: b"\r\n--BOUNDARY" not in b"\r\n" + file + b"\r")
)


@settings(deadline=None)
@given(st.dictionaries(names, values, max_size=4), files, st.lists(st.integers(0, 4000), max_size=30))
def test_a_form_reads_the_same_however_it_is_split(fields: Fields, file: bytes, cuts: list[int]) -> None:
    fields = {"key": "a/é b", **fields}
    raw = body(fields, file, "dir/f.txt", {"submit": "later"})
    for places in (cuts, range(len(raw))):
        assert read(raw, places) == (Form(fields, "f.txt", "text/plain"), file)


@settings(deadline=None)
@given(files, st.data())
def test_a_form_that_is_cut_short_is_refused(file: bytes, draw: st.DataObject) -> None:
    raw = body({"key": "k"}, file)
    end = draw.draw(st.integers(0, len(raw) - len("--\r\n")))
    with pytest.raises(MalformedPOSTRequest):
        read(raw[:end])


@pytest.mark.parametrize(
    ("file_name", "key", "wanted"),
    [
        ("f.txt", "user/${filename}", "user/f.txt"),
        ("C:\\dir\\f.txt", "${filename}", "f.txt"),
        ("a/b/f.txt", "${filename}/${filename}", "f.txt/f.txt"),
        ("${filename}", "x${filename}", "x${filename}"),
        ("f.txt", "plain", "plain"),
    ],
)
def test_the_name_of_the_file_is_put_into_the_key(file_name: str, key: str, wanted: str) -> None:
    disposition = f'form-data; name="file"; filename="{file_name}"'.encode()
    part = b"--BOUNDARY\r\nContent-Disposition: " + disposition + b"\r\n\r\nx\r\n--BOUNDARY--\r\n"
    found, file = read(body({"Key": key}, None).removesuffix(b"--BOUNDARY--\r\n") + part)
    assert (found.key, file) == (wanted, b"x")


def test_the_name_of_the_file_cannot_multiply_the_size_of_the_key() -> None:
    with pytest.raises(MaxPostPreDataLengthExceeded):
        read(body({"key": "${filename}" * 1000}, b"file", "a" * 1000))


def test_fields_after_the_file_are_ignored() -> None:
    found, file = read(body({"key": "k"}, b"file", "", {"acl": "public-read", "key": "other", "x": "y" * 100_000}))
    assert (found.fields, file) == ({"key": "k"}, b"file")


def test_a_form_needs_a_file_and_a_key_before_it() -> None:
    with pytest.raises(IncorrectNumberOfFilesInPostRequest):
        read(body({"key": "k"}, None))
    for fields in ({}, {"key": ""}, {"keys": "k"}):
        with pytest.raises(UserKeyMustBeSpecified):
            read(body(fields, b"x", "", {"key": "late"}))


def test_a_field_that_comes_twice_in_any_case_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="twice"):
        read(body({"key": "k", "Key": "l"}, b"x"))


@pytest.mark.parametrize(
    "fields",
    [
        {"a": "x" * FIELDS_BYTES_MAX},
        {f"n{at}": "" for at in range(2000)},
        {"n" * (FIELDS_BYTES_MAX // 10): "x" * 19000},
    ],
)
def test_the_fields_before_the_file_are_bounded(fields: Fields) -> None:
    raw = body(fields, b"x")
    for piece_bytes in (1, 1000, len(raw)):
        with pytest.raises((MaxPostPreDataLengthExceeded, MalformedPOSTRequest)) as raised:
            read(raw, range(0, len(raw), piece_bytes))
        assert raised.value.status == 400


def test_the_file_is_passed_on_and_not_held() -> None:
    reader = FormReader(TYPE)
    reader.feed(body({"key": "k"}, b"")[: -len("\r\n--BOUNDARY--\r\n")])
    for _ in range(3):
        assert reader.feed(b"x" * 100_000) == [b"x" * 100_000]


@pytest.mark.parametrize("content_type", [b"", b"text/plain", b"multipart/mixed; boundary=x", b"\xff"])
def test_another_content_type_is_refused(content_type: bytes) -> None:
    with pytest.raises(RequestIsNotMultiPartContent):
        FormReader(content_type)


@pytest.mark.parametrize("boundary", ["", "; boundary=", f"; boundary={'x' * 71}", '; boundary="a\rb"', "; boundary=é"])
def test_a_missing_or_invalid_boundary_is_refused(boundary: str) -> None:
    with pytest.raises(MalformedPOSTRequest, match="boundary"):
        FormReader(f"multipart/form-data{boundary}".encode())


@pytest.mark.parametrize(
    "part",
    [
        b"\r\n\r\nx",
        b"Content-Disposition: form-data\r\n\r\nx",
        b'Content-Disposition: attachment; name="key"\r\n\r\nx',
        b'Content-Disposition: form-data; name="\xff"\r\n\r\nx',
        b'Content-Disposition: form-data; name="key"\r\n\r\n\xff',
        b"no header\r\n\r\nx",
        b"A: " + b"x" * 10_000 + b"\r\n\r\nx",
        b"A: b\r\n" * 20 + b"\r\nx",
    ],
)
def test_a_part_that_cannot_be_read_is_refused(part: bytes) -> None:
    raw = b"--BOUNDARY\r\n" + part + b"\r\n" + body({}, b"x")
    with pytest.raises(MalformedPOSTRequest):
        read(raw)


@pytest.mark.parametrize("before", [b"\r\n", b"\r\nA: b", b"preamble\r\n", b"-"])
def test_a_body_begins_with_its_boundary_however_it_comes(before: bytes) -> None:
    raw = before + body({"key": "k"}, b"x")
    for cuts in ([], [2], range(len(raw))):
        with pytest.raises(MalformedPOSTRequest, match="does not begin"):
            read(raw, cuts)


def test_after_an_error_there_is_only_that_error() -> None:
    reader = FormReader(TYPE)
    with pytest.raises(MalformedPOSTRequest) as first:
        reader.feed(b"nonsense")
    with pytest.raises(MalformedPOSTRequest) as again:
        reader.feed(body({"key": "k"}, b"x"))
    assert again.value is first.value
    with pytest.raises(MalformedPOSTRequest):
        reader.finish()


headers = st.sampled_from(
    [b'Content-Disposition: form-data; name="file"', b"Content-Disposition:", b"A: b", b'; name="key"']
)
syntax = st.sampled_from([b"--BOUNDARY", b"--BOUNDARY--", b"\r\n", b"\r\n\r\n", b"-", b"\n"]) | headers


@settings(deadline=None)
@given(st.lists(syntax | st.binary(max_size=8), max_size=14), st.lists(st.integers(0, 500), max_size=9))
def test_any_body_is_read_or_refused_with_an_s3_error(pieces: list[bytes], cuts: list[int]) -> None:
    results: list[object] = []
    for places in ((), cuts):
        try:
            results.append(read(b"".join(pieces), places))
        except S3Error as error:
            results.append(type(error))
    assert results[0] == results[1]


@settings(deadline=None)
@given(st.binary(max_size=40) | st.binary(max_size=20).map(lambda raw: b"multipart/form-data; boundary=" + raw))
def test_any_content_type_is_read_or_refused_with_an_s3_error(content_type: bytes) -> None:
    try:
        FormReader(content_type)
    except S3Error:
        pass
