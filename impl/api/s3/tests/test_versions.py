"""Versions in the S3 API: parsing and formatting of ids, answer headers, and the limit on their number."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.api.s3 import versions
from impl.base.model import NULL_VERSION, Head
from impl.base.s3_errors import InvalidArgument, MethodNotAllowed, NoSuchKey, NoSuchVersion
from impl.protocol.change import apply
from impl.protocol.operations import Change, Mark, Put
from impl.services.objects import versions as shared
from impl.services.rules.bucket import Bucket

BUCKET = Bucket("b", 0, "", "", versioning="Enabled")
UNVERSIONED = msgspec.structs.replace(BUCKET, versioning="")


def written(*changes: Change) -> Head | None:
    head: Head | None = None
    for number, change in enumerate(changes):
        head = apply(msgspec.structs.replace(change, write_id=f"w{number}"), head).head
    return head


PUT = Put(etag="e", versioned=True)
MARK = Mark(versioned=True)


@given(st.just(NULL_VERSION) | st.integers(1, 10**18 - 1), st.sampled_from(["", shared.new_global_id("c", "w")]))
def test_a_version_id_round_trips_to_its_version_number(version: int, global_id: str) -> None:
    assert shared.number_in(versions.read(shared.version_text(version, global_id))) == version


@given(st.text())
def test_any_text_is_a_version_id_as_we_write_it_or_is_refused(text: str) -> None:
    try:
        number, dot, token = versions.read(text).partition(".")
        assert shared.version_text(shared.number_in(number), dot + token) == text
    except InvalidArgument:
        return


def test_without_versioning_no_response_mentions_versions() -> None:
    head = written(Put(etag="e"))
    assert head is not None
    assert dict(versions.headers_of_head(UNVERSIONED, head)) == {"x-amberio-generation": "1"}
    assert dict(versions.headers_of_head(BUCKET, head))["x-amz-version-id"] == "null"


def test_a_read_finds_the_current_version_or_the_one_that_is_named() -> None:
    def named(head: Head | None, number: int) -> Head:
        return versions.named(BUCKET, "k", shared.Found(head, head and head.at(number)), str(number))

    head = written(PUT, msgspec.structs.replace(PUT, etag="f"), MARK)
    with pytest.raises(NoSuchKey) as current:
        versions.named(BUCKET, "k", shared.Found(head, head), None)
    assert dict(current.value.headers)["x-amz-delete-marker"] == "true"
    assert [named(head, version).etag for version in (1, 2)] == ["e", "f"]
    with pytest.raises(MethodNotAllowed) as marker:
        named(head, 3)
    assert dict(marker.value.headers).items() >= {"x-amz-delete-marker": "true", "allow": "DELETE"}.items()
    for nowhere in (head, None):
        with pytest.raises(NoSuchVersion):
            named(nowhere, 4)
