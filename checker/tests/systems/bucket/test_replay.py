"""TLC accepts each fault where S3 allows it, and refuses the logs of a bucket that breaks S3's rules."""

from functools import partial
from typing import Any

import pytest

from checker.systems.bucket import replay
from checker.systems.bucket.log import LIFECYCLE, Execute, GiveUp, Invoke, Reply, Request, Return
from checker.systems.bucket.replay import LogResult, check_logs, s3_check
from checker.tests.systems.bucket.logs import OBJECTS, exchange, log_of, ok, versioned
from checker.tla import tlc

get, put = partial(Request, "GetObject"), partial(Request, "PutObject")
listing, copy = partial(Request, "ListObjects"), partial(Request, "CopyObject", source="a")
send = partial(Invoke, 1, "writer")
CREATE = put("k", if_none_match="*")
MISSING, FALSE, CONFLICT = Reply(404), Reply(412), Return(1, Reply(409))
APPLIED = send(CREATE), Execute(1, ok("K"))
ERROR_IN_200 = GiveUp(1, "error", ok(code="InternalError"))
PARTIAL = Request("DeleteObjects", keys=("d/1", "d/2")), ok(failed=("d/2",))
START = Request("CreateMultipartUpload", "k"), ok(upload="U")
PART = Request("UploadPart", "k", upload="U", part=1), ok("P")
PART_COPY = Request("UploadPartCopy", "k", source="a", upload="U", part=1)
COMPLETE = Request("CompleteMultipartUpload", "k", upload="U", parts=((1, "P"),)), ok("M-1")
DENIED = GiveUp(1, "error", Reply(403, "AccessDenied"))
EXPIRED_UPLOAD = exchange(1, Request("AbortMultipartUpload", "k", upload="U"), Reply(204), LIFECYCLE)
VERSIONS = (put("k"), ok("A", versions=(("k", "1"),))), (put("k"), ok("B", versions=(("k", "2"),)))
MARKED = Request("DeleteObject", "k"), Reply(204, versions=(("k", "3"),))
UNDONE = Request("DeleteObjects", keys=("k", "k"), versions=("3", "2")), ok()


def page(*keys: str, token: str = "", **fields: Any) -> Reply:
    return ok(entries=tuple((key, OBJECTS[key]) for key in keys), token=token, is_truncated=bool(token), **fields)


ALLOWED = {
    "applied, then 500": log_of(*APPLIED, GiveUp(1, "error", Reply(500)), (CREATE, FALSE)),
    "503": log_of(send(CREATE), GiveUp(1, "error", Reply(503)), (CREATE, ok("K"))),
    "the store's own 503": log_of((CREATE, Reply(503)), (CREATE, ok("K"))),
    "late": log_of(send(CREATE), GiveUp(1, "reset"), (get("k"), MISSING), Execute(1, ok("K")), (get("k"), ok("K"))),
    "late and refused": log_of(send(CREATE), GiveUp(1, "timeout"), (CREATE, ok("K")), Execute(1, FALSE)),
    "409": log_of(send(CREATE), (CREATE, ok("K")), CONFLICT),
    "held response": log_of(send(get("a")), Execute(1, ok("A")), (put("a"), ok("B")), Return(1, ok("A"))),
    "error in 200": log_of(send(copy("k")), ERROR_IN_200, (copy("k", if_none_match="*"), ok("A"))),
    "truncated": log_of(send(get("a")), Execute(1, ok("A")), GiveUp(1, "truncated")),
    "short page": log_of((listing(), page("a", token="T")), (listing(token="T"), page("d/1", "d/2"))),
    "empty page": log_of(send(listing()), Return(1, page(token="T")), (listing(token="T"), page(*OBJECTS))),
    "delimiter": log_of((listing(delimiter="/", limit=2), page("a", prefixes=("d/",)))),
    "after a common prefix": log_of((listing(delimiter="/", after="d/"), page())),
    "partial delete": log_of(PARTIAL, (listing("d/"), page("d/2"))),
    "conditional reads": log_of((get("a", if_none_match="A"), Reply(304)), (get("a", if_match="B"), FALSE)),
    "range": log_of((get("a", range="bytes=-8"), Reply(206, etag="A")), (Request("HeadBucket"), ok())),
    "upload": log_of(START, PART, COMPLETE, COMPLETE, (copy("c", source="k"), ok("A")), (get("c"), ok("A"))),
    "copied part": log_of(START, send(PART_COPY), Execute(1, ok("P")), ERROR_IN_200, COMPLETE, (get("k"), ok("M-1"))),
    "denied": log_of(send(CREATE), DENIED, (CREATE, ok("K"))),
    "expired token": log_of(send(get("a")), GiveUp(1, "error", Reply(400, "ExpiredToken"))),
    "expired upload": log_of(START, PART, *EXPIRED_UPLOAD, (COMPLETE[0], MISSING)),
    "older version": versioned(*VERSIONS, MARKED, (get("k"), MISSING), (get("k", versions=("1",)), ok("A"))),
    "deleted versions": versioned(*VERSIONS, MARKED, UNDONE, (get("k"), ok("A"))),
    "one id at two keys": versioned(*VERSIONS, (put("other"), ok("C", versions=(("other", "1"),)))),
    "quiet batch": versioned(*VERSIONS, (Request("DeleteObjects", keys=("k",)), ok()), (get("k"), MISSING)),
    "unspecified": log_of((Request("GetBucketAcl", unspecified="operation"), ok())),
}
FORBIDDEN = {
    "409 without a rival": log_of(send(CREATE), (put("other"), ok("O")), CONFLICT),
    "409 without a condition": log_of(send(put("k")), (CREATE, ok("K")), CONFLICT),
    "409 after the effect": log_of(*APPLIED, (CREATE, FALSE), CONFLICT),
    "409 after a dropped request": log_of(Invoke(2, "rival", CREATE), GiveUp(2, "reset"), send(CREATE), CONFLICT),
    "stale read": log_of((put("a"), ok("B")), (get("a"), ok("A"))),
    "wrong bytes": log_of((put("a", digest="1"), ok("B")), (get("a"), ok("B", digest="2"))),
    "deduplicated retry": log_of(*APPLIED, GiveUp(1, "reset"), (CREATE, ok("K"))),
    "ignored If-Match": log_of((put("a", if_match="B"), ok("C"))),
    "ignored condition of a copy": log_of((copy("d/1", if_none_match="*"), ok("A"))),
    "ignored condition on a source": log_of((copy("k", source_if_match="B"), ok("A"))),
    "wrong 304": log_of((get("a", if_none_match="B"), Reply(304))),
    "success without an effect": log_of(send(CREATE), Return(1, ok("K"))),
    "altered reply": log_of(*APPLIED, Return(1, FALSE)),
    "error in the 200 of a PUT": log_of(send(CREATE), ERROR_IN_200),
    "applied, then 503": log_of(*APPLIED, GiveUp(1, "error", Reply(503))),
    "applied, then 403": log_of(*APPLIED, GiveUp(1, "error", Reply(403))),
    "applied, then denied": log_of(*APPLIED, DENIED),
    "denied, then applied": log_of(send(CREATE), DENIED, Execute(1, ok("K"))),
    "completion of an expired upload": log_of(START, PART, *EXPIRED_UPLOAD, COMPLETE),
    "lost version": versioned(*VERSIONS, (get("k", versions=("1",)), MISSING)),
    "wrong version": versioned(*VERSIONS, (get("k", versions=("1",)), ok("B"))),
    "deleted version": versioned(*VERSIONS, MARKED, UNDONE, (get("k"), ok("B"))),
    "truncated without a response": log_of(send(get("a")), GiveUp(1, "truncated")),
    "short last page": log_of((listing(), page("a"))),
    "unordered page": log_of((listing("d/"), page("d/2", "d/1"))),
    "gap between pages": log_of((listing(), page("a", token="T")), (listing(token="T"), page("d/2"))),
    "missing common prefix": log_of((listing(delimiter="/"), page("a"))),
    "failed delete with an effect": log_of(PARTIAL, (get("d/2"), MISSING)),
    "completion without its part": log_of(START, COMPLETE),
}


@pytest.fixture(scope="module")
def results() -> dict[str, LogResult]:
    logs = ALLOWED | FORBIDDEN
    return dict(zip(logs, check_logs(list(logs.values()), tlc.locate(), None), strict=True))


@pytest.mark.gate
def test_logs_that_s3_allows_are_accepted(results: dict[str, LogResult]) -> None:
    assert {name: results[name].reason for name in ALLOWED if results[name].status != "accepted"} == {}


@pytest.mark.gate
def test_logs_that_s3_forbids_are_refused_at_their_last_call(results: dict[str, LogResult]) -> None:
    for name, log in FORBIDDEN.items():
        last = log.events[-1]
        assert isinstance(last, Return | GiveUp | Execute)
        assert results[name].status == "refused", name
        assert results[name].reason.endswith(f"(call {last.call})"), name


@pytest.mark.gate
def test_unspecified_requests_are_a_limit_of_the_verdict(results: dict[str, LogResult]) -> None:
    [note] = s3_check(list(ALLOWED.values()), [results[name] for name in ALLOWED]).notes
    assert note.endswith(
        ": 1 repeated CompleteMultipartUpload, 1 CopyObject that changes the ETag, 1 UploadPartCopy, 1 GetBucketAcl"
    )


@pytest.mark.deep
def test_no_log_is_accepted_if_the_canary_is(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replay, "_CANARY", ALLOWED["503"])
    assert "corrupted on purpose" in check_logs([ALLOWED["late"]], tlc.locate(), None)[0].reason


def test_a_log_that_executes_a_request_twice_is_unchecked() -> None:
    assert check_logs([log_of(*APPLIED, Execute(1, FALSE))], tlc.locate(), None)[0].status == "unchecked"


def test_a_refused_log_does_not_blame_the_application() -> None:
    assert s3_check([FORBIDDEN["stale read"]], [LogResult("refused")]).status == "unchecked"
