"""The client of an origin, in virtual time, against stores that deviate from S3 in one way each."""

import asyncio
import hashlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any, TypeVar, cast

import pytest
import zstandard
from awscrt.checksums import crc32c
from msgspec.structs import replace

from impl.base.environment import RealRandom
from impl.base.errors import OriginCorrupted, OriginOutcomeUnknown, OriginUnavailable, OriginUnusable, Overloaded
from impl.base.request_scope import DocumentBudget, request_scope
from impl.components.logtier.cold import runs
from impl.origin.definition.origin import Location, Origin
from impl.origin.remote.bucket import labels
from impl.origin.remote.bucket.remote import RemoteBucket
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.bucket.s3 import S3Bucket
from impl.origin.remote.client.client import OriginClient
from impl.origin.remote.client.link import OriginLink
from impl.origin.remote.client.probe import probe
from impl.origin.remote.client.requests import OriginRequest, parse
from impl.origin.remote.client.transport import HttpRequest, Transport
from impl.services.recovery.store import SiteStore
from impl.tests.memory import allocated_by
from tracegen.amberio.cluster.sim.environment import SimClock
from tracegen.amberio.cluster.sim.fake_bucket import FakeBucket
from tracegen.amberio.cluster.sim.transport import respond
from tracegen.backends.origin_flaws import FLAWS
from tracegen.backends.origin_responses import DENIALS, GATEWAY_PAGES, MALFORMED_LISTS, MALFORMED_OBJECTS, s3_error
from tracegen.backends.sim.loop import SimLoop
from tracegen.core.cluster import Response

T = TypeVar("T")
ENTRY = "<Contents><Key>k</Key><Size>1</Size><ETag>e</ETag><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"


@dataclass
class Arriving:
    status: int
    headers: dict[str, str]
    body: bytes
    s_per_byte: float

    async def read(self) -> bytes:
        await asyncio.sleep(self.s_per_byte)
        piece = self.body[: 1 if self.s_per_byte else None]
        self.body = self.body[len(piece) :]
        return piece

    def close(self) -> None:
        pass


class Store:
    """A correct S3, except for its `flaw`. `deviate` may replace each request with another, or with a response."""

    def __init__(self, deviate: Callable[[HttpRequest], HttpRequest | Response] = lambda it: it, **known: Any) -> None:
        self.deviate, self.requests, self.s_per_byte = deviate, 0, 0.0
        self.flaw = "none"
        self._loop = SimLoop()
        self.content = FakeBucket(self._loop.time)
        location = Location("bucket", "site/", "http://store", sse=known.pop("sse", "none"))
        clock, origin = SimClock(self._loop), Origin("id", location, **known)
        self.client = OriginClient(origin, None, OriginLink(clock), cast(Transport, self), clock)
        backend = S3Bucket(origin, partial(asyncio.sleep, 0, self.client))
        self.bucket = RemoteBucket(backend, self.client.link, OriginLimits(), clock, RealRandom(), lambda: origin)

    def run(self, call: Awaitable[T]) -> T:
        return self._loop.run_until_complete(call)

    async def send(self, request: HttpRequest) -> Arriving:
        self.requests += 1
        assert self.requests < 300, "the client does not give up"
        if not isinstance(request.body, bytes):
            request = replace(request, body=b"".join([piece async for piece in request.body]))
        if isinstance(result := self.deviate(request), HttpRequest):
            result = respond(self.content, result, cast(bytes, result.body), self.flaw)
        headers = {name.decode(): value.decode() for name, value in result.headers.items()}
        return Arriving(result.status, headers, b"" if request.method == "HEAD" else result.body, self.s_per_byte)


def without(request: HttpRequest, *names: str) -> HttpRequest:
    return replace(request, headers={name: value for name, value in request.headers.items() if name not in names})


def test_a_correct_store_passes_the_probe_and_is_left_empty() -> None:
    store = Store()
    found = store.run(probe(store.client, "token"))
    assert (found.merges_slashes, found.ignored_conditions, found.has_md5_etags) == (False, (), True)
    assert not store.content.objects and not store.content.uploads


def test_a_store_that_refuses_empty_segments_is_not_trusted_with_them() -> None:
    store = Store(lambda request: s3_error(400, "XMinioInvalidObjectName") if "s//" in request.url else request)
    assert store.run(probe(store.client, "token")).may_mistake("/secret")


@pytest.mark.parametrize("flaw", [name for name in FLAWS if "ignores" in name])
def test_the_probe_finds_each_ignored_condition(flaw: str) -> None:
    store = Store(mode="write_through")
    store.flaw = flaw
    found = store.run(probe(store.client, "token"))
    assert found.ignored_conditions and bool(found.unsafe_conditions) == FLAWS[flaw].endangers_shipments


@pytest.mark.parametrize("flaw", [name for name in FLAWS if "merges" in name])
def test_the_probe_finds_slashes_that_only_one_operation_merges(flaw: str) -> None:
    store = Store()
    store.flaw = flaw
    found = store.run(probe(store.client, "token"))
    assert found.may_mistake("/secret") and not found.ignored_conditions and not store.content.objects


def test_an_untested_store_is_not_trusted_with_empty_segments() -> None:
    assert Store(is_tested=False).client.origin.may_mistake("a//b")


def test_the_probe_finds_that_if_match_is_ignored_on_a_missing_key() -> None:
    store = Store()
    store.flaw = "write_ignores_missing_key"
    ignored = store.run(probe(store.client, "token")).ignored_conditions
    assert ignored == ("CompleteMultipartUpload If-Match", "CopyObject If-Match", "PutObject If-Match")
    assert not store.content.objects


@pytest.mark.parametrize("response", [*GATEWAY_PAGES, *MALFORMED_OBJECTS, *MALFORMED_LISTS])
def test_a_malformed_response_to_a_read_says_nothing_about_the_object(response: Response) -> None:
    store = Store(lambda _: response)
    for read in (store.bucket.get, store.bucket.head, store.bucket.list):
        with pytest.raises((OriginUnavailable, OriginUnusable)):
            store.run(cast(Awaitable[object], read("k")))


def test_an_object_that_appears_between_a_head_and_its_confirmation_is_found() -> None:
    store, numbers = Store(), count()
    store.run(store.bucket.put("k", b"body"))
    store.deviate = lambda request: request if next(numbers) else s3_error(404, "NoSuchKey")
    assert store.run(store.bucket.head("k")).size_bytes == 4


@pytest.mark.parametrize("merges_slashes", [False, True])
def test_a_list_that_does_not_advance_fails(merges_slashes: bool) -> None:
    page = f"<ListBucketResult><IsTruncated>true</IsTruncated>{ENTRY}</ListBucketResult>".encode()
    store = Store(lambda _: Response(200, {}, page), merges_slashes=merges_slashes)
    with pytest.raises(OriginUnavailable, match="does not advance"):
        store.run(SiteStore(store.bucket, "").sizes(""))


def test_a_huge_manifest_counts_as_damaged_after_its_first_piece() -> None:
    piece = bytes(OriginLimits().part_bytes)
    headers = {b"etag": b"e", b"last-modified": b"Wed, 01 Jan 2025 00:00:00 GMT", b"content-length": b"%d" % len(piece)}
    headers[b"content-range"] = b"bytes 0-%d/%d" % (len(piece) - 1, 6 << 30)
    store = Store(lambda _: Response(206, headers, piece))
    assert (store.run(SiteStore(store.bucket, "").manifest()), store.requests) == ((b"", "e"), 2)


def test_a_block_of_a_log_tier_is_not_decompressed_beyond_its_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    frame = zstandard.compress(b"\x90")  # an empty list
    block = crc32c(frame).to_bytes(4, "little") + frame
    assert runs.rows_of(block, "run") == []
    monkeypatch.setattr(runs, "BLOCK_BYTES_MAX", 0)
    with pytest.raises(OriginCorrupted):
        runs.rows_of(block, "run")


def test_a_repeated_element_is_an_error_of_the_origin() -> None:
    tags = b"<TagSet><Tag><Key>a</Key><Key>b</Key><Value/></Tag></TagSet>"
    store = Store(lambda _: Response(200, {}, b"<a>%b</a>" % tags))
    backend = S3Bucket(store.client.origin, partial(asyncio.sleep, 0, store.client))
    with pytest.raises(OriginUnavailable):
        store.run(backend.get_tags("k"))


EXPANDING = {
    "entity": '<!DOCTYPE a [<!ENTITY a "{long}">]><a>' + "&a;" * 90 + "</a>",
    "default attribute": '<!DOCTYPE a [<!ATTLIST b c CDATA "{long}">]><a>' + "<b/>" * 90 + "</a>",
    "namespace": '<a xmlns="{long}">' + "".join(f"<b{number}/>" for number in range(90)) + "</a>",
    "long value": "<a><b>{long}{long}</b></a>",
}


@pytest.mark.parametrize("size_chars", [10_000, 100_000])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "utf-16-be"])
@pytest.mark.parametrize("kind", EXPANDING)
def test_a_document_that_would_expand_is_refused_in_linear_memory(kind: str, encoding: str, size_chars: int) -> None:
    document = EXPANDING[kind].format(long="1" * size_chars).encode(encoding)
    store = Store(lambda _: Response(200, {}, b"<a/>"))
    backend = S3Bucket(store.client.origin, partial(asyncio.sleep, 0, store.client))
    store.run(backend.get_versioning())  # This loads botocore's model.
    store.deviate = lambda _: Response(200, {}, document)

    def read() -> None:
        with pytest.raises(OriginUnavailable):
            store.run(backend.get_versioning())
        with pytest.raises(OriginUnavailable):
            parse(document)

    assert allocated_by(read).peak_bytes < 200_000 + 8 * len(document)


def test_a_response_that_arrives_a_byte_at_a_time_is_given_up() -> None:
    store = Store()
    store.s_per_byte = 20.0
    with pytest.raises(OriginUnavailable) as raised:
        store.run(store.client.call(OriginRequest("GET")))
    assert "4 bytes in 80 s" in raised.value.detail


def test_an_untested_store_with_opaque_etags_is_read_back_only_once() -> None:
    def hide_md5(request: HttpRequest) -> Response:
        response = respond(store.content, without(request, "if-match"), cast(bytes, request.body))
        return Response(response.status, response.headers | {b"etag": b"1" * 32}, response.body)

    store = Store(hide_md5, is_tested=False)
    for key in "abc":
        store.run(store.bucket.put(key, b"body"))
    assert store.requests == 4


@pytest.mark.parametrize("is_first_write", [False, True])
def test_a_document_that_an_untested_store_has_altered_is_written_again(is_first_write: bool) -> None:
    def alter_once(request: HttpRequest) -> HttpRequest:
        unchecked = without(request, "content-md5", "x-amz-meta-amberio-sha256")
        return request if next(numbers) else replace(unchecked, body=b"wrong")

    store, numbers = Store(is_tested=False), count()
    etag = None if is_first_write else store.run(store.bucket.put("manifest", b"first"))
    store.deviate = alter_once
    store.run(store.bucket.put("manifest", b"right", if_match=etag))
    assert store.content.objects["manifest"][1] == b"right"


@pytest.mark.parametrize(("has_md5_etags", "encryption"), [(False, b"AES256"), (True, b"aws:kms")])
def test_an_etag_that_is_not_known_to_be_an_md5_is_not_compared(has_md5_etags: bool, encryption: bytes) -> None:
    etag = hashlib.md5(b"other", usedforsecurity=False).hexdigest()
    response = Response(200, {b"etag": etag.encode(), b"x-amz-server-side-encryption": encryption}, b"")
    store = Store(lambda _: response, has_md5_etags=has_md5_etags)
    assert store.run(store.bucket.put("k", b"body")) == etag


def test_a_part_that_is_confirmed_with_another_checksum_fails() -> None:
    store = Store(lambda _: Response(200, {b"etag": b"e", b"x-amz-checksum-sha256": b"other"}, b""), sse="aws:kms")
    with pytest.raises(OriginUnavailable, match="other bytes"):
        store.run(store.bucket.upload_part("k", "upload", 1, b"body"))


@pytest.mark.parametrize("response", [*GATEWAY_PAGES, *DENIALS])
def test_a_failure_of_the_whole_origin_is_not_taken_for_a_refusal_of_tags(response: Response) -> None:
    store = Store(lambda request: response if "x-amz-tagging" in request.headers else request)
    with pytest.raises((OriginUnavailable, OriginUnusable)):
        store.run(store.bucket.put("k", b"body", tags="a=b"))
    assert not store.content.objects

    store.deviate = lambda request: response if "?tagging" in request.url else request
    store.run(store.bucket.put("k", b"body", tags="a=b"))
    about = store.run(store.bucket.head("k"))
    with pytest.raises((OriginUnavailable, OriginUnusable)):
        store.run(labels.imported(store.bucket, "k", replace(about, has_tags=True)))


def test_an_object_is_stored_without_tags_that_the_origin_denies() -> None:
    store = Store(lambda request: s3_error(403, "AccessDenied") if "x-amz-tagging" in request.headers else request)
    store.run(store.bucket.put("k", b"body", tags="a=b"))
    assert not store.run(store.bucket.head("k")).has_tags


@pytest.mark.parametrize(("method", "error"), [("GET", Overloaded), ("POST", OriginOutcomeUnknown)])
def test_a_large_response_waits_for_the_parser_and_a_write_never_looks_refused(
    method: str, error: type[Exception]
) -> None:
    store = Store(lambda _: Response(200, {}, b"<a>%b</a>" % (b"<b/>" * 10_000)))

    async def read_while_parser_is_busy() -> None:
        response, _ = await store.client.call(OriginRequest(method))
        with request_scope(budget := DocumentBudget(2**20, wait_s=1)):
            await budget.parsing.loan(lambda: False).take(1, 1)
            await response.parsed(parse)

    with pytest.raises(error):
        store.run(read_while_parser_is_busy())
