"""What a client records of a write that it sent twice: a known outcome only if no late attempt can change it."""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import cast

import pytest

from checker.systems.amberio.operations import read_operations
from tracegen.amberio.load.workload.api import Api
from tracegen.amberio.load.workload.client import ObjectClient, Shared
from tracegen.amberio.load.workload.exchange import Version
from tracegen.amberio.load.workload.mix import Script, as_listed
from tracegen.amberio.load.workload.native import Native
from tracegen.amberio.load.workload.recording import ObjectRecorder
from tracegen.amberio.load.workload.s3 import S3
from tracegen.amberio.scenarios.operations import Listed
from tracegen.amberio.scenarios.scenario import LoadShape
from tracegen.core.cluster import Cluster, Response
from tracegen.core.errors import Lost
from tracegen.core.history import Recorder, RunClock
from tracegen.faults.timetable import Timetable

APPLIED = Response(200, {}, b'{"generation":2}')
REPLAYED = Response(200, {}, b'{"generation":2,"idempotent_replay":true}')
REFUSED = Response(412, {}, b"")
GONE = Response(204, {b"x-amberio-generation": b"2", b"x-amz-version-id": b"1"}, b"")
MADE = Response(200, {b"x-amberio-generation": b"2", b"x-amz-version-id": b"2", b"etag": b'"e"'}, b"")
INVALIDATED = Response(503, {b"x-amberio-outcome": b"unknown"}, b"")
UNDONE = Response(503, {b"x-amberio-outcome": b"failed"}, b"")
STARTED = Response(200, {}, b'<R xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><UploadId>u</UploadId></R>')


class FakeCluster:
    """A cluster that gives these answers in order; None for no answer."""

    nodes = ("n1", "n2")

    def __init__(self, responses: Sequence[Response | None]) -> None:
        self._responses = list(responses)

    def connection(self, node: str) -> "FakeCluster":
        return self

    async def request(self, *_: object) -> Response:
        response = self._responses.pop(0)
        if response is None:
            raise Lost("no answer")
        return response

    def close(self) -> None:
        return None


def written_down(
    kind: str, responses: Sequence[Response | None], directory: Path, api: Api | None = None
) -> tuple[str, int | None]:
    """Run one operation against scripted responses, and return the outcome and generation that the history records."""

    async def main() -> None:
        recorder = Recorder(directory / "history.ndjson", RunClock())
        shared = Shared(
            1,
            "x/",
            ("x/k",),
            LoadShape(),
            cast(Cluster, FakeCluster(responses)),
            ObjectRecorder(recorder),
            api or Native(),
        )
        shared.versions["x/k"].append(Version(1, "c/0"))
        operation = Listed(0.0, "c", "n1", kind, "k", then=("n2",), made_by="c/0")
        await ObjectClient("c", "n1", shared, Script([operation], "x/")).run(1 << 60, as_listed(Timetable()))
        recorder.close()

    asyncio.run(main())
    (operation,) = read_operations(directory)
    return operation.outcome, operation.generation


@pytest.mark.parametrize(
    ("kind", "responses", "outcome"),
    [
        ("delete", [APPLIED], ("ok", 2)),
        ("delete", [None, REPLAYED], ("ok", 2)),
        ("delete", [None, APPLIED], ("unknown", None)),  # it may have found nothing: not remembered
        ("delete", [None, REFUSED], ("unknown", None)),
        ("put", [None, APPLIED], ("ok", 2)),
        ("put", [None, REPLAYED], ("ok", 2)),
        ("put", [None, REFUSED], ("unknown", None)),
        ("put", [REFUSED], ("failed", None)),
        ("put", [None, None], ("unknown", None)),
    ],
)
def test_a_write_is_resolved_only_by_a_response_that_no_late_attempt_can_contradict(
    kind: str, responses: list[Response | None], outcome: tuple[str, int | None], tmp_path: Path
) -> None:
    assert written_down(kind, responses, tmp_path) == outcome


@pytest.mark.parametrize(
    ("versioning", "kind", "responses", "outcome"),
    [
        ("enabled", "put", [None, MADE], ("ok", 2)),
        ("enabled", "put", [UNDONE, MADE], ("failed", None)),
        ("enabled", "put", [INVALIDATED, REFUSED], ("unknown", None)),
        ("enabled", "delete", [None, GONE], ("ok", 2)),  # a delete marker, which nodes remember
        ("off", "delete", [None, GONE], ("unknown", None)),  # it may have found nothing: not remembered
        ("enabled", "delete_version", [None, GONE], ("ok", 2)),  # gone for good: late attempts find nothing
        ("enabled", "tag", [None, MADE], ("unknown", None)),  # read, changed and written back, so it is not retried
        ("enabled", "multipart", [None], ("failed", None)),  # an upload is invisible until it is completed
        ("enabled", "multipart", [STARTED, None], ("failed", None)),
        ("enabled", "multipart", [STARTED, MADE, None, None], ("unknown", None)),
    ],
)
def test_a_write_by_s3_is_resolved_only_by_a_response_that_no_late_attempt_can_contradict(
    versioning: str, kind: str, responses: list[Response | None], outcome: tuple[str, int | None], tmp_path: Path
) -> None:
    assert written_down(kind, responses, tmp_path, S3("x", versioning)) == outcome
