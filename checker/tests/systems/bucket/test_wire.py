"""HTTP messages become the records of a bucket's log, which survive in a file."""

from pathlib import Path
from urllib.parse import parse_qsl

import pytest

from checker.systems.bucket.log import GiveUp, Reply, Request, Signal, read_logs, write_logs
from checker.systems.bucket.wire import parse_reply, parse_request
from checker.tests.systems.bucket.logs import log_of, ok


@pytest.mark.parametrize(
    ("method", "key", "query", "expected"),
    [
        ("GET", "k", "x-id=GetObject&X-Amz-Date=1", Request("GetObject", "k")),
        ("GET", "", "list-type=2&prefix=d/&max-keys=2", Request("ListObjects", "d/", limit=2)),
        ("GET", "", "max-keys=many", Request("ListObjects", unspecified="malformed number")),
        ("GET", "k", "versionId=1", Request("GetObject", "k", versions=("1",))),
        ("GET", "k", "versionId=null", Request("GetObject", "k")),
        ("PUT", "k", "tagging", Request("PutObjectTagging", "k", unspecified="operation")),
        ("DELETE", "k", "uploadId=U", Request("AbortMultipartUpload", "k", upload="U")),
    ],
)
def test_the_query_selects_the_operation(method: str, key: str, query: str, expected: Request) -> None:
    assert parse_request(method, key, dict(parse_qsl(query, keep_blank_values=True)), {}, b"") == expected


def test_a_copy_has_its_decoded_source_and_its_condition() -> None:
    request = parse_request("PUT", "k", {}, {"X-Amz-Copy-Source": "/bucket/a%20b", "If-Match": '"E"'}, b"")
    assert request == Request("CopyObject", "k", source="a b", if_match="E")


def test_an_error_document_is_an_error_unless_it_is_an_object() -> None:
    body = b' <?xml version="1.0"?><Error><Code>InternalError</Code></Error>'
    assert parse_reply(Request("CopyObject"), 200, {}, body) == Reply(200, "InternalError")
    assert parse_reply(Request("GetObject"), 200, {}, body).is_ok


def test_the_keys_of_a_list_are_decoded() -> None:
    body = b'<L xmlns="s3"><EncodingType>url</EncodingType><Contents><Key>a+%2B</Key><ETag>"E"</ETag></Contents></L>'
    assert parse_reply(Request("ListObjects"), 200, {}, body).entries == (("a +", "E"),)


def test_logs_are_read_as_they_were_written(tmp_path: Path) -> None:
    logs = [log_of((Request("GetObject", "a"), ok("A"))), log_of(Signal("writer", "killed"), GiveUp(1, "killed"))]
    write_logs(logs, tmp_path / "log")
    assert read_logs(tmp_path / "log") == logs
