"""The body of failed or cancelled work is freed at once, and does not wait in a cycle for the garbage collector."""

import asyncio
from collections.abc import AsyncGenerator, Coroutine
from contextlib import nullcontext, suppress
from functools import partial
from typing import Any, Final
from unittest.mock import AsyncMock, Mock

import pytest

from impl.api.s3.wire import requests, xml
from impl.base.budget import Budget
from impl.base.environment import RealClock, RealRandom
from impl.base.errors import OriginChanged, OriginError, OriginUnavailable, ReplacedMeanwhile
from impl.base.s3_errors import MalformedXML
from impl.config.limits import ADVANCED_DEFAULTS
from impl.node.parts.splitter import PartSplitter
from impl.node.parts.uploads import LentPart
from impl.origin.cache.calls.common import Body
from impl.origin.cache.calls.pages import ReadPages
from impl.origin.cache.pages.blocks import Blocks
from impl.origin.exclusive.shipping.staging.records import StagedUpload, equal_parts
from impl.origin.exclusive.shipping.staging.stager import Stager
from impl.origin.remote.bucket.retries import OriginLimits, RetriedRequests
from impl.origin.remote.client.admission import TransferLimit
from impl.origin.remote.client.link import OriginLink
from impl.tests.memory import allocated_by
from impl.tracing.tracer import NoTrace

BODY_BYTES: Final = 1024 * 1024


def assert_frees_its_body(work: Coroutine[None, None, None]) -> None:
    allocated = allocated_by(lambda: asyncio.run(work))
    assert allocated.peak_bytes >= BODY_BYTES and allocated.garbage_bytes < BODY_BYTES // 2


class Transfer:
    """A transfer that holds its arguments under a timeout, and then fails or waits until it is cancelled."""

    def __init__(self, *, fails: bool) -> None:
        self._fails = fails
        self.has_begun = asyncio.Event()

    async def __call__(self, *arguments: object) -> Any:
        async with asyncio.timeout(None) as _timeout:
            self.has_begun.set()
            if self._fails:
                raise OriginUnavailable("it has failed")
            await asyncio.Event().wait()


@pytest.mark.parametrize("stage", ["queued", "sending", "failed"])
def test_an_upload_that_ends_frees_its_parts_in_flight(stage: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # A thread might still hold the part when the garbage is counted.
    monkeypatch.setattr("impl.node.parts.splitter.in_thread", lambda *_: asyncio.sleep(0, "digest"))

    async def upload() -> None:
        put = Transfer(fails=stage == "failed")
        splitter = PartSplitter(Budget(2**30, "bytes"), 1, put, 0, ADVANCED_DEFAULTS)
        await splitter.add(bytes(ADVANCED_DEFAULTS.part_bytes))
        if stage != "queued":
            await put.has_begun.wait()
        splitter.close()
        await asyncio.sleep(0)

    assert_frees_its_body(upload())


@pytest.mark.parametrize("end", [b"", b"</Wrong>", b"&unknown;"])
def test_a_malformed_document_is_freed(end: bytes) -> None:
    async def read() -> None:
        with suppress(MalformedXML):
            xml.read(b"<Delete>" + b"k" * BODY_BYTES + end, requests.Delete)

    assert_frees_its_body(read())


@pytest.mark.parametrize("fails", [False, True])
def test_an_aborted_download_frees_what_it_was_reading_ahead(fails: bool) -> None:
    async def download() -> None:
        fetch = Transfer(fails=fails)
        part = LentPart(Budget(2**30, "bytes"), range(BODY_BYTES), lambda: fetch(bytes(BODY_BYTES)))
        part.read_ahead()
        await fetch.has_begun.wait()
        part.close()
        await asyncio.sleep(0)

    assert_frees_its_body(download())


def test_a_fetch_that_breaks_off_frees_its_pages() -> None:
    async def fetch(body: Body, start: int, stop: int) -> AsyncGenerator[bytes, None]:
        yield bytes(BODY_BYTES)
        raise ReplacedMeanwhile("it has changed")

    store = Mock(read=AsyncMock(return_value={}), put=lambda _: asyncio.sleep(0), is_pinned=lambda *_: False)
    blocks = Blocks(
        store,
        Mock(spawn=asyncio.create_task),
        fetch,
        lambda _: TransferLimit(RealClock()),
        ADVANCED_DEFAULTS,
        NoTrace(),
        ADVANCED_DEFAULTS.cache_page_bytes,
    )

    async def read() -> None:
        with suppress(ReplacedMeanwhile):
            await blocks.read(ReadPages(Body("bucket", "origin", "key", "etag", 2 * BODY_BYTES), 0, 2 * BODY_BYTES))

    assert_frees_its_body(read())


@pytest.mark.parametrize("first", [OriginUnavailable, TimeoutError])
@pytest.mark.parametrize("second", [None, OriginUnavailable, OriginChanged, "not sent"])
def test_a_retried_write_frees_its_body(first: type[Exception], second: Any) -> None:
    outcomes, limits = [first, second], OriginLimits(attempts_max=2, backoff_s=0)

    async def guard(is_write: bool) -> None:
        if outcomes == ["not sent"]:
            raise OriginUnavailable("the fence cannot be read")

    async def put(body: bytes) -> None:
        if kind := outcomes.pop(0):
            raise kind("it has failed")

    async def write() -> None:
        queue = RetriedRequests(OriginLink(RealClock()), limits, RealClock(), RealRandom())
        with suppress(OriginError):
            await queue.ask("put_object", partial(put, bytes(BODY_BYTES)), guard)

    assert_frees_its_body(write())


def test_a_staged_part_that_fails_is_freed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Stager, "read", lambda *_: asyncio.sleep(0, bytes(BODY_BYTES)))
    stager = Stager(Mock(), Mock(), AsyncMock(), Mock(), Mock(), Mock())
    tier, parts = Mock(origin_bucket=Mock(upload_part=Transfer(fails=True))), equal_parts(BODY_BYTES, BODY_BYTES)
    tier.sending, tier.monitor.link.uploads.limit = nullcontext, 1
    upload = StagedUpload(path="a/b", origin="o", generation=1, write="w", etag="e", sender="", parts=parts)

    async def stage() -> None:
        with suppress(OriginUnavailable):
            await stager.stage(tier, upload.path, Mock(), upload)

    assert_frees_its_body(stage())
